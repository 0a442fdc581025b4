//! What 99f6325f added: `cluster join`, default subnets, `--publish`, `--replace`, and containers' names in policies.

use std::fs;

use anyhow::Result;
use overlay_lab::{Netns, Release};

use crate::{
    api::{self, Call},
    commands::{replay, wait_until_healthy},
    recorded::Recorded,
    resources::gossip_lab,
};

const COMMANDS: &[&str] = &[
    "network create blue --dns=true --publish",
    "network create red --subnet 10.2.0.0/24 --egress=true --internal=false",
    "network update red --publish=true",
    "endpoint add --network blue --netns NS --name web",
    "route add blue red --replace",
    "route add blue red --replace",
    "service add www --network blue --endpoint web --replace",
    "service add www --network blue --endpoint web --port 80 --replace",
    "policy add web --network blue --for web --allow-from web",
    "policy add db --network blue --for db --allow-from web",
    "policy add db --network blue --for db --allow-from web",
    "policy add both --network blue --for www,endpoint:web --allow-from any",
    "policy list",
];
const CALLS: &[Call] = &[
    ("POST", "/v1/networks?forwarding=true", r#"{"name":"green","subnets":["10.3.0.0/24"],"egress":true}"#),
    ("POST", "/v1/networks/green/leases?container=db", r#"{"subnet":"10.3.0.0/24"}"#),
    ("POST", "/v1/services?replace=true", r#"{"network":"blue","name":"www","label":"web"}"#),
    ("POST", "/v1/routes?replace=true", r#"{"networks":["blue","red"]}"#),
];

#[test]
fn commands_and_api_calls() -> Result<()> {
    let mut recorded = Recorded::since(Release::R99f6325f, "defaults");
    let lab = gossip_lab("cdefault", 1);
    let host = &lab.hosts[0];
    let netns = Netns::new("ovt-cdefault-web")?;
    wait_until_healthy(host);
    let token = host.config().with_file_name("token");
    fs::write(&token, host.cli("cluster token")?)?;
    host.cli(&format!("cluster join {}", token.display()))?;
    for command in COMMANDS.iter().copied().enumerate() {
        replay(host, command, &netns, &mut recorded);
    }
    api::replay(host, CALLS, &mut recorded);
    recorded.finish();
    Ok(())
}
