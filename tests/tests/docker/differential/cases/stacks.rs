//! Stack files.

/// A proxy that cannot reach the database, and an application that reaches both.
pub(super) const TIERS: &str = r#"
version: "3.8"
x-common: &common { image: "web:test", stop_grace_period: 1s }
services:
  proxy: { <<: *common, networks: [front] }
  app: { <<: *common, networks: [front, back], deploy: { mode: global } }
  db: { <<: *common, networks: { back: { aliases: [database] } } }
networks:
  front: { driver: "{driver}" }
  back: { driver: "{driver}", internal: true }
"#;

pub(super) const OPTIONS: &str = r#"
version: "3.8"
services:
  web: { image: "web:test", stop_grace_period: 1s, deploy: { mode: global } }
networks:
  default:
    driver: "{driver}"
    driver_opts: { com.docker.network.driver.mtu: 1300, io.example.owner: shop }
    labels: { tier: gold }
    ipam:
      config:
        - subnet: 10.{n}.0.0/28
"#;

pub(super) const EXTERNAL: &str = r#"
version: "3.8"
services:
  web: { image: "web:test", stop_grace_period: 1s, networks: [shared], deploy: { replicas: 2 } }
networks:
  shared: { external: true, name: "@n" }
"#;
