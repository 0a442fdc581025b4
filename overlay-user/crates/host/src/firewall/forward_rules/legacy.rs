//! iptables-legacy. The kernel takes only whole tables, so this runs the host's program, as Docker does.

use std::io;

use super::{DOCKER, DOCKER_USER, Forward, ForwardRules, Kind, Own, Placement, programs::run};
use crate::firewall::Legacy;

const COMMENT: &str = ForwardRules::LikeDocker.comment();
/// How long to wait for the lock of iptables, in seconds.
const WAIT: [&str; 2] = ["--wait", "5"];

/// Makes both families accept the forwarded traffic of exactly these devices.
pub(super) fn sync(devices: &[&str]) -> io::Result<()> {
    for legacy in Legacy::BOTH.into_iter().filter(|legacy| legacy.has_filter()) {
        let program = legacy.program()?;
        let iptables = |arguments: &[&str]| run(program, &[&WAIT, arguments].concat());
        for command in changes(&iptables(&["--list-rules"])?, devices) {
            iptables(&command.iter().map(String::as_str).collect::<Vec<_>>())?;
        }
    }
    Ok(())
}

/// The commands that put our rules in place, given the output of `--list-rules`.
fn changes(listed: &str, devices: &[&str]) -> Vec<Vec<String>> {
    let lines: Vec<&str> = listed.lines().filter_map(|line| line.strip_prefix("-A FORWARD ")).collect();
    let forward = Forward {
        rules: lines.iter().map(|rule| kind(rule)).collect(),
        has_drop_policy: listed.lines().any(|line| line == "-P FORWARD DROP"),
        has_docker_user: listed.lines().any(|line| line.strip_prefix("-N ") == Some(DOCKER_USER)),
    };
    let Placement { rules, end, is_in_place } = forward.place(ForwardRules::LikeDocker, devices);
    let ours = lines.iter().filter(|rule| kind(rule) == Kind::Ours).map(|rule| {
        match rule.split(' ').collect::<Vec<_>>()[..] {
            ["-i", device, ..] => Own::From(device),
            ["-o", device, ..] => Own::To(device),
            _ => Own::DockerUser,
        }
    });
    let ours: Vec<_> = ours.collect();
    // The rules of the other devices stay while one is added or removed.
    let has_jump = |rules: &[Own<'_>]| rules.contains(&Own::DockerUser);
    let may_keep = is_in_place && has_jump(&ours) == has_jump(&rules);
    let is_kept = |rule: &&Own<'_>| may_keep && ours.contains(rule) && rules.contains(rule);
    let deleted = ours.iter().filter(|rule| !is_kept(rule)).map(|rule| command(&["-D", "FORWARD"], *rule));
    let others = forward.rules[..end].iter().filter(|kind| **kind != Kind::Ours).count();
    let first = others + rules.iter().filter(is_kept).count() + 1;
    let added = (first..).zip(rules.iter().filter(|rule| !is_kept(rule)));
    deleted
        .chain(added.map(|(number, rule)| command(&["-I", "FORWARD", &number.to_string()], *rule)))
        .collect()
}

fn command(verb: &[&str], rule: Own<'_>) -> Vec<String> {
    let rule: &[&str] = match rule {
        Own::DockerUser => &["-j", DOCKER_USER],
        Own::From(device) => &["-i", device, "-j", "ACCEPT"],
        Own::To(device) => &["-o", device, "-j", "ACCEPT"],
    };
    [verb, &["-m", "comment", "--comment", COMMENT], rule].concat().into_iter().map(str::to_owned).collect()
}

fn kind(rule: &str) -> Kind {
    let (matches, target) = rule.rsplit_once("-j ").unwrap_or((rule, ""));
    let matches_all = matches.strip_prefix("-m comment --comment ").map_or(matches.is_empty(), |comment| {
        let comment = comment.trim_end();
        !comment.contains(' ') || comment.starts_with('"') && comment.ends_with('"')
    });
    match target.split(' ').next() {
        _ if rule.contains(COMMENT) => Kind::Ours,
        Some(chain) if chain.starts_with(DOCKER) => Kind::Dockers,
        Some("DROP" | "REJECT") if matches_all => Kind::CatchAll,
        _ => Kind::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rule_without_matches_is_a_catch_all() {
        for rule in [
            "-j DROP",
            "-j REJECT --reject-with icmp-host-prohibited",
            "-m comment --comment \"a b\" -j DROP",
        ] {
            assert_eq!(kind(rule), Kind::CatchAll, "{rule}");
        }
        for rule in ["-p tcp -j DROP", "-j LOG", "-m comment --comment a -m state --state INVALID -j DROP"] {
            assert_eq!(kind(rule), Kind::Other, "{rule}");
        }
    }
}
