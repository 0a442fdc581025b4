//! The body of `POST /v1/networks`, in which `"routing": "vxlan"` differs from no routing mode.

use std::ops::{Deref, DerefMut};

use overlay_model::cluster::Routing;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use serde_json::Value;

use super::NetworkCreate;

/// A `NetworkCreate` that knows whether its routing mode was given. The released type cannot tell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewNetwork {
    /// The settings.
    pub settings: NetworkCreate,
    /// Whether their routing mode applies, and not the cluster's default.
    pub has_routing: bool,
}

impl NewNetwork {
    /// Replaces the routing mode of some settings; `None` stands for the cluster's default.
    pub fn new(settings: NetworkCreate, routing: Option<Routing>) -> Self {
        Self {
            settings: NetworkCreate { routing: routing.unwrap_or_default(), ..settings },
            has_routing: routing.is_some(),
        }
    }
}

impl Deref for NewNetwork {
    type Target = NetworkCreate;

    fn deref(&self) -> &NetworkCreate {
        &self.settings
    }
}

impl DerefMut for NewNetwork {
    fn deref_mut(&mut self) -> &mut NetworkCreate {
        &mut self.settings
    }
}

impl Serialize for NewNetwork {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Body<'n> {
            #[serde(flatten)]
            settings: &'n NetworkCreate,
            #[serde(skip_serializing_if = "Option::is_none")]
            routing: Option<Routing>,
        }
        // The settings write every other mode themselves.
        let routing = self.has_routing.then_some(self.routing).filter(Routing::is_vxlan);
        Body { settings: &self.settings, routing }.serialize(to)
    }
}

impl<'d> Deserialize<'d> for NewNetwork {
    fn deserialize<D: Deserializer<'d>>(from: D) -> Result<Self, D::Error> {
        let body = Value::deserialize(from)?;
        let settings = NetworkCreate::deserialize(&body).map_err(D::Error::custom)?;
        Ok(Self { settings, has_routing: body.get("routing").is_some() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_choice_of_vxlan_survives_and_earlier_versions_read_it() {
        for routing in [None, Some(Routing::Vxlan), Some(Routing::Fastest)] {
            let network = NewNetwork::new(NetworkCreate::default(), routing);
            let text = serde_json::to_string(&network).expect("JSON");
            assert_eq!(serde_json::from_str::<NewNetwork>(&text).expect("a network"), network);
            assert_eq!(serde_json::from_str::<NetworkCreate>(&text).expect("a network"), network.settings);
        }
    }
}
