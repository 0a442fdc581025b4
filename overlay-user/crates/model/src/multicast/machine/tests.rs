use super::*;

const PORT: Listener = Listener::Port(Ifindex(7));
const OTHER: Listener = Listener::Port(Ifindex(8));
/// A node's VTEP and a plain VXLAN device's.
const NODE: Listener = Listener::Vtep(IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2)));
const PLAIN: Listener = Listener::Vtep(IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 3)));

struct Scenario {
    machine: Machine,
    now: Instant,
    members: BTreeMap<Vni, Members>,
}

impl Scenario {
    /// A network with two ports, a node and a plain VXLAN device, after the startup queries.
    fn new() -> Self {
        let members = Members {
            ports: [Ifindex(7), Ifindex(8)].into(),
            vteps: [NODE, PLAIN].into_iter().map(|listener| (address(listener), listener == NODE)).collect(),
        };
        let mut scenario = Self {
            machine: Machine::new(MacAddr::new([6, 0, 0, 0, 0, 1])),
            now: Instant::now(),
            members: [(vni(), members)].into(),
        };
        assert!(!scenario.machine.set_members(&scenario.members));
        scenario.advance(10);
        scenario
    }

    fn report(&mut self, from: Listener, records: &[(&str, Record)]) -> bool {
        let records =
            records.iter().map(|(group, record)| (group.parse().expect("a group"), *record)).collect();
        self.machine.receive(self.now, vni(), from, &Message::Report(records))
    }

    /// Advances time, and returns the messages sent with their recipients.
    fn advance(&mut self, seconds: u64) -> Vec<(Listener, Message)> {
        let mut sent = self.sent();
        for _ in 0..seconds {
            self.now += TICK;
            self.machine.tick(self.now);
            sent.extend(self.sent());
        }
        sent
    }

    fn sent(&mut self) -> Vec<(Listener, Message)> {
        // Router advertisements do not parse as messages, and are skipped.
        let read = |sent: Outgoing| Some((sent.to, message::read(&sent.frame)?));
        self.machine.outgoing().into_iter().filter_map(read).collect()
    }

    fn listeners(&self, group: &str) -> Vec<Listener> {
        let group: IpAddr = group.parse().expect("a group");
        self.machine.listeners().filter(|(_, of, _)| *of == group).map(|(_, _, listener)| listener).collect()
    }
}

fn vni() -> Vni {
    Vni::new(42).expect("a VNI")
}

fn address(listener: Listener) -> IpAddr {
    if let Listener::Vtep(vtep) = listener { vtep } else { panic!("a port") }
}

const GROUP: &str = "239.1.2.3";
const GROUP_V6: &str = "ff05::1:3";

#[test]
fn a_join_is_recorded_and_reported_to_peers() {
    let mut scenario = Scenario::new();
    assert!(scenario.report(PORT, &[(GROUP, Record::Join), (GROUP_V6, Record::Join)]));
    assert!(!scenario.report(PORT, &[(GROUP, Record::Join)]), "known already");
    assert_eq!((scenario.listeners(GROUP), scenario.listeners(GROUP_V6)), (vec![PORT], vec![PORT]));
    let reports = |record| {
        let report = |group: &str| Message::Report(vec![(group.parse().expect("a group"), record)]);
        let all: Vec<_> =
            [NODE, PLAIN].into_iter().flat_map(|to| [(to, report(GROUP)), (to, report(GROUP_V6))]).collect();
        all
    };
    assert_eq!(scenario.sent(), reports(Record::Join));
    assert_eq!(scenario.advance(9), reports(Record::Join), "retransmitted once");
    // A second local member needs no new report.
    assert!(scenario.report(OTHER, &[(GROUP, Record::Join)]));
    assert_eq!(scenario.advance(9), []);
    assert_eq!(scenario.listeners(GROUP), [PORT, OTHER]);
}

#[test]
fn a_leave_triggers_a_query_and_then_expires() {
    let mut scenario = Scenario::new();
    for listener in [PORT, NODE, PLAIN] {
        scenario.report(listener, &[(GROUP, Record::Join)]);
    }
    scenario.advance(9);
    // A node has already queried its containers.
    assert!(scenario.report(NODE, &[(GROUP, Record::Leave)]));
    assert_eq!(scenario.listeners(GROUP), [PORT, PLAIN]);
    for listener in [PORT, PLAIN] {
        assert!(!scenario.report(listener, &[(GROUP, Record::Leave)]));
        assert_eq!(scenario.sent(), [(listener, Message::Query)]);
        assert!(!scenario.report(listener, &[(GROUP, Record::Member)]), "another member behind it reports");
        scenario.advance(9);
        assert_eq!(scenario.listeners(GROUP), [PORT, PLAIN]);
    }
    for record in [Record::BlockSources, Record::Leave] {
        scenario.report(PORT, &[(GROUP, Record::Join)]);
        scenario.advance(9);
        scenario.report(PORT, &[(GROUP, record)]);
        scenario.advance(1);
        assert_eq!(scenario.listeners(GROUP), [PORT, PLAIN], "it still has time to report");
        let sent = scenario.advance(4);
        assert_eq!(scenario.listeners(GROUP), [PLAIN]);
        let left = Message::Report(vec![(GROUP.parse().expect("a group"), Record::Leave)]);
        assert!(sent.contains(&(NODE, left.clone())) && sent.contains(&(PLAIN, left)), "{sent:?}");
    }
}

#[test]
fn silent_members_expire_unless_they_could_not_be_queried() {
    let mut scenario = Scenario::new();
    for listener in [PORT, OTHER, NODE, PLAIN] {
        scenario.report(listener, &[(GROUP, Record::Member)]);
    }
    for _ in 0..4 {
        scenario.advance(QUERY_INTERVAL.as_secs());
        scenario.report(OTHER, &[(GROUP, Record::Member)]);
        scenario.report(PORT, &[("239.9.9.9", Record::Member)]);
    }
    // The node's agent is down, but its containers may still be members.
    assert_eq!(scenario.listeners(GROUP), [OTHER, NODE]);
    // The agent is back and sends full reports. Expiry takes two rounds, because part of a report may be lost.
    for _ in 0..3 {
        scenario.report(NODE, &[(GROUP_V6, Record::Member)]);
        scenario.advance(QUERY_INTERVAL.as_secs());
        scenario.report(OTHER, &[(GROUP, Record::Member)]);
    }
    assert_eq!((scenario.listeners(GROUP), scenario.listeners(GROUP_V6)), (vec![OTHER], vec![NODE]));
    // This agent was stalled, which expires nothing.
    scenario.now += 100 * QUERY_INTERVAL;
    scenario.advance(1);
    assert_eq!(scenario.listeners(GROUP), [OTHER]);
}

#[test]
fn a_container_whose_firewall_drops_igmp_queries_stays_a_member_until_it_leaves() {
    let mut scenario = Scenario::new();
    scenario.report(PORT, &[(GROUP, Record::Join), (GROUP_V6, Record::Join)]);
    for _ in 0..4 {
        scenario.advance(QUERY_INTERVAL.as_secs());
        scenario.report(PORT, &[("ff02::1:ff00:1", Record::Member)]);
    }
    assert_eq!(scenario.listeners(GROUP), [PORT]);
    assert_eq!(scenario.listeners(GROUP_V6), [], "its MLD reports omit the group");
    scenario.report(PORT, &[(GROUP, Record::Leave)]);
    scenario.advance(5);
    assert_eq!(scenario.listeners(GROUP), []);
}

#[test]
fn new_members_get_queries_and_reports() {
    let mut scenario = Scenario::new();
    scenario.report(PORT, &[(GROUP, Record::Join)]);
    scenario.advance(9);
    let new = Listener::Vtep("2001:db8::7".parse().expect("an address"));
    let members = scenario.members.get_mut(&vni()).expect("there");
    members.vteps.insert(address(new), true);
    members.ports.insert(Ifindex(9));
    let members = scenario.members.clone();
    assert!(!scenario.machine.set_members(&members));
    let sent = scenario.advance(1);
    let listens = Message::Report(vec![(GROUP.parse().expect("a group"), Record::Member)]);
    for expected in
        [(new, Message::Query), (new, listens.clone()), (Listener::Port(Ifindex(9)), Message::Query)]
    {
        assert!(sent.contains(&expected), "{expected:?}");
    }
    assert!(sent.iter().all(|(to, _)| [new, Listener::Port(Ifindex(9))].contains(to)), "{sent:?}");
    // A peer's query is answered.
    scenario.advance(9);
    scenario.machine.receive(scenario.now, vni(), new, &Message::Query);
    assert!(scenario.sent().contains(&(new, listens)));
    // A container's query is ignored.
    scenario.machine.receive(scenario.now, vni(), PORT, &Message::Query);
    assert_eq!(scenario.sent(), []);
}

#[test]
fn plain_vteps_get_router_advertisements() {
    let mut scenario = Scenario::new();
    let advertisements = message::advertisements(MacAddr::new([6, 0, 0, 0, 0, 1]));
    for _ in 0..2 {
        let mut recipients = Vec::new();
        for _ in 0..QUERY_INTERVAL.as_secs() {
            scenario.now += TICK;
            scenario.machine.tick(scenario.now);
            let sent = scenario.machine.outgoing().into_iter();
            recipients.extend(sent.filter(|sent| advertisements.contains(&sent.frame)).map(|sent| sent.to));
        }
        assert_eq!(recipients, [PLAIN; 2], "one per family, and none to a node");
    }
}

#[test]
fn leaving_many_groups_triggers_a_general_query() {
    let mut scenario = Scenario::new();
    let groups: Vec<String> = (0..100).map(|number| format!("239.7.0.{number}")).collect();
    for (count, queries) in [(MAX_GROUP_QUERIES, MAX_GROUP_QUERIES), (MAX_GROUP_QUERIES + 1, 2), (100, 2)] {
        let records =
            |record| groups[..count].iter().map(|group| (group.as_str(), record)).collect::<Vec<_>>();
        scenario.report(PORT, &records(Record::Join));
        scenario.advance(9);
        scenario.report(PORT, &records(Record::Leave));
        assert_eq!(scenario.sent(), vec![(PORT, Message::Query); queries]);
        scenario.advance(9);
        assert_eq!(scenario.machine.listeners().count(), 0);
    }
}

#[test]
fn a_removed_port_loses_its_memberships() {
    let mut scenario = Scenario::new();
    for listener in [PORT, NODE] {
        scenario.report(listener, &[(GROUP, Record::Join)]);
    }
    scenario.advance(9);
    scenario.members.get_mut(&vni()).expect("there").ports.remove(&Ifindex(7));
    assert!(scenario.machine.set_members(&scenario.members));
    assert_eq!(scenario.listeners(GROUP), [NODE]);
    let left = Message::Report(vec![(GROUP.parse().expect("a group"), Record::Leave)]);
    assert!(scenario.sent().contains(&(PLAIN, left)));
    assert!(!scenario.report(PORT, &[(GROUP, Record::Join)]), "the port is not a member");
    assert!(scenario.machine.set_members(&BTreeMap::new()));
    assert_eq!(scenario.machine.listeners().count(), 0);
}

#[test]
fn restored_memberships_are_kept_and_age_normally() {
    let mut scenario = Scenario::new();
    let group: IpAddr = GROUP.parse().expect("a group");
    let gone = Listener::Port(Ifindex(99));
    scenario.machine.restore([PORT, NODE, gone].into_iter().map(|listener| (vni(), group, listener)));
    assert_eq!(scenario.listeners(GROUP), [PORT, NODE]);
    for _ in 0..3 {
        scenario.report(PORT, &[("239.9.9.9", Record::Member)]);
        scenario.advance(QUERY_INTERVAL.as_secs());
    }
    assert_eq!(scenario.listeners(GROUP), [NODE], "the port's reports omit the group");
}

#[test]
fn flooded_and_invalid_groups_are_not_tracked() {
    let mut scenario = Scenario::new();
    for group in ["224.0.0.251", "ff02::1", "ff02::1:ff00:3", "ff01::2", "10.1.0.3", "fd00::1"] {
        assert!(!scenario.report(PORT, &[(group, Record::Join)]), "{group}");
    }
    for group in ["224.0.1.1", "239.255.255.250", "ff02::fb", "ff02::1:3", "ff0e::1"] {
        assert!(scenario.report(PORT, &[(group, Record::Join)]), "{group}");
    }
}

#[test]
fn two_hundred_groups_come_and_go() {
    let mut scenario = Scenario::new();
    let groups: Vec<String> = (0..200)
        .map(|number| if number % 2 == 0 { format!("239.9.0.{number}") } else { format!("ff05::9:{number}") })
        .collect();
    let records = |record| groups.iter().map(|group| (group.as_str(), record)).collect::<Vec<_>>();
    scenario.report(PORT, &records(Record::Join));
    assert_eq!(scenario.machine.listeners().count(), 200);
    scenario.report(PORT, &records(Record::Leave));
    scenario.advance(3);
    assert_eq!(scenario.machine.listeners().count(), 0);
    // The limit keeps one port from filling the tables.
    let many: Vec<String> =
        (0..5000).map(|number| format!("239.8.{}.{}", number / 250, number % 250)).collect();
    scenario.report(PORT, &many.iter().map(|group| (group.as_str(), Record::Join)).collect::<Vec<_>>());
    assert_eq!(scenario.machine.listeners().count(), 1024);
    assert_eq!(scenario.machine.over_limit().collect::<Vec<_>>(), [(vni(), PORT)]);
}

#[test]
fn lost_reports_cause_limited_extra_queries_that_expire_nothing() {
    let mut scenario = Scenario::new();
    scenario.report(NODE, &[(GROUP, Record::Member), (GROUP_V6, Record::Member)]);
    let queried = |sent: Vec<(Listener, Message)>| -> BTreeSet<_> {
        sent.into_iter().filter(|(_, message)| *message == Message::Query).map(|(to, _)| to).collect()
    };
    assert_eq!(queried(scenario.advance(20)), [].into());
    scenario.machine.query_again();
    for _ in 0..6 {
        assert_eq!(queried(scenario.advance(1)), [PORT, OTHER, NODE, PLAIN].into());
        // The other half of each reply is lost.
        scenario.report(NODE, &[(GROUP, Record::Member)]);
        scenario.machine.query_again();
        assert_eq!(queried(scenario.advance(9)), [].into());
    }
    scenario.advance(QUERY_INTERVAL.as_secs());
    assert_eq!(scenario.listeners(GROUP_V6), [NODE]);
}
