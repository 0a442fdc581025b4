//! Accept rules in other firewalls. An accept in our own table does not override their drops.

mod firewalld;
mod legacy;
mod nft;
mod programs;

pub use self::programs::FirewallPrograms;
pub(super) use self::programs::run as run_program;
use super::{FirewallError, Interface, Rules};

/// The chain in which Docker leaves the first say to the administrator, and how the names of all its chains begin.
const DOCKER_USER: &str = "DOCKER-USER";
const DOCKER: &str = "DOCKER";

/// Which other firewalls must accept an interface's forwarded traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ForwardRules {
    /// None.
    #[default]
    Off,
    /// iptables-nft, at the end of its `FORWARD` chain while the policy is `DROP`. The administrator's rules come first.
    DropPolicy,
    /// Those that Docker opens for its bridges: both variants of iptables, directly after Docker's rules, and firewalld.
    LikeDocker,
}

impl ForwardRules {
    /// The comment that identifies the rules in iptables.
    const fn comment(self) -> &'static str {
        match self {
            Self::Off | Self::DropPolicy => "overlay: firewall.forward_rules",
            Self::LikeDocker => "overlay: -o publish",
        }
    }
}

impl Rules {
    fn forwarded_devices(&self, kind: ForwardRules) -> Vec<&str> {
        let interfaces = self.interfaces.iter().filter(|iface| iface.forward_rules == kind);
        interfaces.map(|iface| iface.device.as_str()).collect()
    }

    /// The interfaces whose containers the administrator's rules for a bridge would match.
    fn like_bridges(&self) -> impl Iterator<Item = &Interface> + Clone {
        let interfaces = self.interfaces.iter();
        interfaces
            .filter(|iface| iface.forward_rules == ForwardRules::LikeDocker || iface.egress && !iface.pods)
    }

    /// Whether another firewall needs our rules, or may have rules that miss our networks.
    pub fn concerns_other_firewalls(&self) -> bool {
        self.needs_forward_rules() || self.like_bridges().next().is_some()
    }

    /// Whether another firewall must accept any traffic.
    pub fn needs_forward_rules(&self) -> bool {
        self.interfaces.iter().any(|iface| iface.forward_rules != ForwardRules::Off)
    }

    /// Makes iptables-nft accept the forwarded traffic of exactly the interfaces that need it.
    pub fn sync_forward_rules(&self) -> Result<(), FirewallError> {
        let kinds = [ForwardRules::LikeDocker, ForwardRules::DropPolicy];
        kinds.into_iter().try_for_each(|kind| nft::sync(kind, &self.forwarded_devices(kind)))
    }
}

/// Makes iptables-nft accept the forwarded traffic of exactly these devices, while its policy is `DROP`.
pub fn sync_forward_rules(devices: &[&str]) -> Result<(), FirewallError> {
    nft::sync(ForwardRules::DropPolicy, devices)
}

/// Removes our rules from both variants of iptables.
pub(super) fn remove() -> Result<(), FirewallError> {
    // Rules that cannot be listed were not added either.
    let _has_none = legacy::sync(&[]);
    Rules::default().sync_forward_rules()
}

/// What a rule of the `FORWARD` chain is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Ours,
    /// It leads to a chain of Docker.
    Dockers,
    /// It drops or rejects every packet.
    CatchAll,
    Other,
}

/// The `FORWARD` chain.
struct Forward {
    rules: Vec<Kind>,
    has_drop_policy: bool,
    /// Whether its table has the chain `DOCKER_USER`.
    has_docker_user: bool,
}

/// One of our rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Own<'a> {
    /// Jumps to `DOCKER_USER`, after a reload has removed Docker's jump.
    DockerUser,
    From(&'a str),
    To(&'a str),
}

/// Our rules, and where they belong.
#[derive(Debug, PartialEq, Eq)]
struct Placement<'a> {
    rules: Vec<Own<'a>>,
    /// The index of the rule that follows them, or the length of the chain.
    end: usize,
    /// Whether those that exist are all there.
    is_in_place: bool,
}

impl Forward {
    fn place<'a>(&self, kind: ForwardRules, devices: &[&'a str]) -> Placement<'a> {
        let (chain, is_like_docker) = (&self.rules, kind == ForwardRules::LikeDocker);
        let count_ours =
            |rules: &mut dyn Iterator<Item = &Kind>| rules.take_while(|kind| **kind == Kind::Ours).count();
        let dockers = chain.iter().rposition(|kind| *kind == Kind::Dockers);
        let after_dockers = dockers.map(|last| last + 1 + count_ours(&mut chain[last + 1..].iter()));
        let catch_all = || chain.iter().position(|kind| *kind == Kind::CatchAll);
        let next = after_dockers.or_else(catch_all).filter(|_| is_like_docker);
        let mut rules = Vec::new();
        if !devices.is_empty() && (next.is_some() || self.has_drop_policy) {
            rules.extend(
                (is_like_docker && dockers.is_none() && self.has_docker_user).then_some(Own::DockerUser),
            );
            rules.extend(devices.iter().flat_map(|device| [Own::From(device), Own::To(device)]));
        }
        let end = next.unwrap_or(chain.len());
        let total = chain.iter().filter(|kind| **kind == Kind::Ours).count();
        Placement { rules, end, is_in_place: count_ours(&mut chain[..end].iter().rev()) == total }
    }
}

#[cfg(test)]
mod tests {
    use super::{ForwardRules::*, Kind::*, *};

    #[test]
    fn our_rules_follow_dockers_or_else_the_administrators() {
        for (kind, rules, has_drop_policy, expected) in [
            (DropPolicy, &[Dockers, CatchAll][..], false, (0, 2, true)),
            (DropPolicy, &[Dockers, Other, Ours], true, (2, 3, true)),
            (DropPolicy, &[Ours, Other], true, (2, 2, false)),
            (LikeDocker, &[Dockers, Other, Dockers, Ours, Other], false, (2, 4, true)),
            (LikeDocker, &[Dockers, Other, Ours], true, (2, 1, false)),
            (LikeDocker, &[Other, Ours, CatchAll], false, (3, 2, true)),
            (LikeDocker, &[Other], true, (3, 1, true)),
            (LikeDocker, &[Other], false, (0, 1, true)),
        ] {
            let chain = Forward { rules: rules.to_vec(), has_drop_policy, has_docker_user: true };
            let placed = chain.place(kind, &["ov-1"]);
            assert_eq!((placed.rules.len(), placed.end, placed.is_in_place), expected, "{kind:?}: {rules:?}");
        }
    }
}
