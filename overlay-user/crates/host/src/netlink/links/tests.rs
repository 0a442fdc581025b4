//! The choice of the underlay device.

use super::*;

#[test]
fn only_usable_devices_are_suggested_for_a_missing_underlay() {
    let devices = [
        ("lo", Some("127.0.0.1")),
        ("eth0", Some("192.0.2.1")),
        ("eth1", Some("fd00::1")),
        ("veth0", Some("fe80::1")),
        ("ov-blue", Some("10.1.0.2")),
        ("overlay-anchor", None),
    ];
    let (mut links, mut addresses) = (BTreeMap::new(), Vec::new());
    for (index, (name, ip)) in (1..).zip(devices) {
        let (ifindex, mut message) = (Ifindex(index), LinkMessage::default());
        message.header.index = index;
        message.attributes.push(LinkAttribute::IfName(name.to_owned()));
        links.insert(ifindex, link_of(message));
        let ip = ip.map(|ip| ip.parse().expect("an address"));
        addresses.extend(ip.map(|ip| Address {
            ifindex,
            ip,
            primary: true,
            message: AddressMessage::default(),
        }));
    }
    let error =
        choose_link(&links, &addresses, &UnderlaySelect::Device("eth9".into()), None).expect_err("missing");
    assert!(error.to_string().ends_with("one of: eth0, eth1"), "{error}");
}
