//! The options of a network: `docker network create -o KEY=VALUE`.

pub(super) mod swarm;

use std::collections::BTreeMap;

use overlay_api::server::ApiError;
use overlay_common::Vni;
use overlay_model::cluster::{Routing, check_name};
use overlay_util::words::{list, nearest, quoted};

use super::wire::{GENERIC, INTERNAL};

/// The known options, in the order in which errors list them.
const KNOWN: [&str; 12] = [
    "vni",
    "mtu",
    "encrypted",
    "routing",
    "egress",
    "publish",
    "internal",
    "dns",
    "multicast",
    "policy",
    "proxy",
    "network",
];
/// Docker's option for the MTU. In a swarm it is the underlay's: see `swarm::endpoint_mtu`.
pub(super) const DOCKER_MTU: &str = "com.docker.network.driver.mtu";
/// The option of Docker's overlay driver for its VNIs, one for each subnet.
pub(super) const DOCKER_VNIS: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// The parsed options of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Its VNI; without one the agent chooses.
    pub vni: Option<Vni>,
    /// The MTU of its containers; without one it follows the underlay.
    pub mtu: Option<u16>,
    /// Whether its frames are encrypted between nodes. Docker's own driver has the same option.
    pub encrypted: Option<bool>,
    /// How its packets cross the underlay.
    pub routing: Option<Routing>,
    /// Whether egress goes through our gateway instead of Docker's bridge.
    pub egress: bool,
    /// Whether it serves Docker's published ports. Implies `egress`.
    pub publish: bool,
    /// Whether its containers have no egress.
    pub internal: bool,
    /// Whether its gateway answers DNS queries.
    pub dns: bool,
    /// Whether broadcast and multicast are disabled.
    pub no_multicast: bool,
    /// Whether its containers start isolated even while it has no policy.
    pub(crate) policy: bool,
    /// The services that reach all others, if its stacks are isolated from each other. Implies `policy`.
    pub(crate) proxies: Vec<String>,
    /// The cluster network to attach to; without one it is a separate network.
    pub(crate) network: Option<String>,
}

impl Options {
    /// Parses options in the form that a swarm manager receives. Namespaced options of other tools are ignored.
    ///
    /// # Errors
    ///
    /// If an option is unknown or has an invalid value.
    pub fn read<'o>(options: impl IntoIterator<Item = (&'o str, &'o str)>) -> Result<Self, ApiError> {
        let (mut read, mut egress) = (Self::default(), None);
        for (given, value) in options {
            match given {
                // Our own names take precedence over Docker's. An MTU of 0 is Docker's default.
                DOCKER_MTU if value == "0" => {}
                DOCKER_MTU => read.mtu = read.mtu.or(Some(mtu(given, value)?)),
                DOCKER_VNIS => {
                    let first = value.split(',').next().unwrap_or_default();
                    read.vni = read.vni.or(Some(vni(given, first)?));
                }
                "vni" => read.vni = Some(vni(given, value)?),
                "mtu" => read.mtu = Some(mtu(given, value)?),
                "encrypted" => read.encrypted = Some(boolean(given, value)?),
                "routing" => read.routing = Some(value.parse().map_err(invalid_routing)?),
                "egress" => egress = Some(boolean(given, value)?),
                "publish" => read.publish = boolean(given, value)?,
                "proxy" => read.proxies = services(given, value)?,
                "internal" => read.internal = boolean(given, value)?,
                "dns" => read.dns = boolean(given, value)?,
                "multicast" => read.no_multicast = !boolean(given, value)?,
                "policy" => read.policy = boolean(given, value)?,
                "network" => read.network = Some(value.to_owned()),
                // Direct server return preserves the client's address, which our load balancer always does.
                "dsr" => {}
                "parent" => {
                    return Err(ApiError::invalid(
                        "unknown option \"parent\": a macvlan or ipvlan network cannot use this driver; keep that network's own driver",
                    ));
                }
                foreign if foreign.contains('.') && !foreign.starts_with("overlay.") => {}
                unknown => {
                    let near = nearest(unknown, KNOWN).map(|near| format!("did you mean {}? ", quoted(near)));
                    return Err(ApiError::invalid(format!(
                        "unknown option {}; {}the options are {}",
                        quoted(unknown),
                        near.unwrap_or_default(),
                        list(KNOWN)
                    )));
                }
            }
        }
        if read.publish && egress == Some(false) {
            return Err(ApiError::invalid("option \"publish\" needs egress; leave out -o egress=false"));
        }
        read.egress = egress.unwrap_or(read.publish);
        read.policy |= !read.proxies.is_empty();
        read.checked()
    }

    /// Refuses the options that need a swarm.
    ///
    /// # Errors
    ///
    /// If it has one.
    pub fn outside_swarm(self) -> Result<Self, ApiError> {
        if self.proxies.is_empty() {
            return Ok(self);
        }
        Err(ApiError::invalid(
            "option \"proxy\" isolates only the stacks of a swarm; use `overlay policy add`",
        ))
    }

    /// Parses options in the form that every node receives: the network's own, and those that the engine adds.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as `read`.
    pub(super) fn from_network_options(
        options: &BTreeMap<String, serde_json::Value>,
    ) -> Result<Self, ApiError> {
        let generic = options.get(GENERIC).and_then(|generic| generic.as_object());
        let texts = generic.into_iter().flatten().map(|(key, value)| {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            (key.as_str(), text)
        });
        let texts: Vec<(&str, String)> = texts.filter(|(key, _)| *key != INTERNAL).collect();
        let mut read = Self::read(texts.iter().map(|(key, value)| (*key, value.as_str())))?;
        let internal = [options.get(INTERNAL), generic.and_then(|generic| generic.get(INTERNAL))];
        read.internal |= internal.into_iter().flatten().any(|flag| *flag == true || flag == "true");
        read.checked()
    }

    fn checked(self) -> Result<Self, ApiError> {
        if self.egress && self.internal {
            let option = if self.publish { "publish" } else { "egress" };
            return Err(ApiError::invalid(format!(
                "option \"{option}\": an internal network cannot have egress; leave out one of --internal and -o {option}"
            )));
        }
        self.routing
            .unwrap_or_default()
            .check_encryption(self.encrypted == Some(true))
            .map_err(invalid_routing)?;
        Ok(self)
    }
}

fn invalid_routing(message: String) -> ApiError {
    ApiError::invalid(format!("option \"routing\": {message}"))
}

fn vni(key: &str, value: &str) -> Result<Vni, ApiError> {
    let wrong = |why: &str| ApiError::invalid(format!("option {}: {why}", quoted(key)));
    let number = value.parse().map_err(|_| {
        wrong(&format!("{} is not a valid VNI; choose one from 1 to 16777215", quoted(value)))
    })?;
    if number == Vni::ANCHOR {
        return Err(wrong(&format!(
            "VNI {number} is reserved for the device overlay-anchor; choose another"
        )));
    }
    Vni::new(number).map_err(|error| wrong(&format!("{error}; choose another")))
}

fn mtu(key: &str, value: &str) -> Result<u16, ApiError> {
    value.parse().ok().filter(|mtu| (68..).contains(mtu)).ok_or_else(|| {
        let shown = (quoted(key), quoted(value));
        ApiError::invalid(format!(
            "option {}: {} is not a valid MTU; choose one from 68 to 65535",
            shown.0, shown.1
        ))
    })
}

/// Parses a list of service names.
fn services(key: &str, value: &str) -> Result<Vec<String>, ApiError> {
    let name = |name: &str| {
        check_name(name, true).map(|()| name.to_owned()).map_err(|_| {
            ApiError::invalid(format!(
                "option {}: {} is not the name of a service; write it like edge_traefik",
                quoted(key),
                quoted(name)
            ))
        })
    };
    value.split(',').map(str::trim).map(name).collect()
}

/// Parses a boolean as Docker's own drivers do (Go's `strconv.ParseBool`). An option without a value is true.
pub(super) fn boolean(key: &str, value: &str) -> Result<bool, ApiError> {
    match value {
        "" | "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        other => Err(ApiError::invalid(format!(
            "option {}: {} is neither true nor false; write one of them",
            quoted(key),
            quoted(other)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(options: &[(&str, &str)]) -> String {
        Options::read(options.iter().copied()).expect_err("it is refused").message
    }

    #[test]
    fn options_are_read_and_unknown_ones_are_named() {
        let options = [("com.docker.network.driver.mtu", "1400"), ("vni", "42"), ("internal", "")];
        let read = Options::read(options).expect("they are known");
        assert_eq!((read.vni.map(Vni::get), read.mtu, read.internal), (Some(42), Some(1400), true));
        let unknown = refused(&[("vnl", "42")]);
        assert!(unknown.contains("\"vnl\"") && unknown.contains("vni"), "{unknown}");
        let unknown = refused(&[("colour", "blue")]);
        assert!(KNOWN.iter().all(|known| unknown.contains(known)), "{unknown}");
        assert!(refused(&[("vni", "0")]).contains("choose another"));
        assert!(refused(&[("vni", "x")]).contains("16777215"));
        assert!(refused(&[("mtu", "67")]).contains("68 to 65535"));
        assert!(refused(&[("internal", "yes")]).contains("true nor false"));
        assert!(refused(&[("encrypted", "aes")]).contains("true nor false"));
        assert!(refused(&[("egress", "yes")]).contains("true nor false"));
        let egress = |value| Options::read([("egress", value)]).expect("known").egress;
        assert_eq!(["", "true", "1", "false", "0"].map(egress), [true, true, true, false, false]);
        for both in [[("egress", ""), ("internal", "")], [("internal", "true"), ("egress", "true")]] {
            assert!(refused(&both).contains("leave out one of --internal and -o egress"));
        }
        let silent = |value| Options::read([("multicast", value)]).expect("known").no_multicast;
        assert_eq!(["", "true", "false"].map(silent), [false, false, true]);
        let encrypted = |value| Options::read([("encrypted", value)]).expect("known").encrypted;
        assert_eq!(["", "true", "false"].map(encrypted), [true, true, false].map(Some));
    }

    #[test]
    fn publish_implies_egress_and_proxy_implies_policy() {
        let read = Options::read([("publish", ""), ("proxy", "edge_traefik, caddy")]).expect("known");
        assert!(read.egress && read.policy);
        assert_eq!(read.proxies, ["edge_traefik", "caddy"]);
        assert!(read.outside_swarm().expect_err("refused").message.contains("overlay policy add"));
        assert!(refused(&[("publish", ""), ("egress", "false")]).contains("leave out -o egress=false"));
        assert!(refused(&[("publish", ""), ("internal", "")]).contains("--internal and -o publish"));
        for name in ["", "a b", "a,", "any:x"] {
            assert!(refused(&[("proxy", name)]).contains("not the name of a service"), "{name}");
        }
    }

    #[test]
    fn options_of_docker_and_other_tools_are_accepted() {
        let foreign = [("io.example.tier", "gold"), ("dsr", ""), (DOCKER_MTU, "0")];
        assert_eq!(Options::read(foreign).expect("ignored"), Options::default());
        assert!(refused(&[("overlay.encrypted", "")]).contains("unknown option"));
        assert!(refused(&[("parent", "eth0")]).contains("keep that network's own driver"));
        let read =
            Options::read([("mtu", "1350"), (DOCKER_MTU, "1400"), (DOCKER_VNIS, "7,8")]).expect("known");
        assert_eq!((read.mtu, read.vni.map(Vni::get)), (Some(1350), Some(7)));
    }

    #[test]
    fn options_added_by_the_engine_are_not_unknown() {
        let options = serde_json::json!({
            "com.docker.network.enable_ipv6": false,
            "com.docker.network.internal": true,
            "com.docker.network.generic": { "vni": "1048700", "mtu": 1400 },
        });
        let options: BTreeMap<_, _> = serde_json::from_value(options).expect("a map");
        let read = Options::from_network_options(&options).expect("they are known");
        assert_eq!((read.vni.map(Vni::get), read.mtu, read.internal), (Some(1_048_700), Some(1400), true));
        let internal = serde_json::json!({ INTERNAL: true, GENERIC: { "egress": "" } });
        let internal: BTreeMap<_, _> = serde_json::from_value(internal).expect("a map");
        assert!(
            Options::from_network_options(&internal).expect_err("refused").message.contains("--internal")
        );
    }
}
