//! Network policy: evaluates a connection or a single packet by the rules of a port.
//!
//! Packets are evaluated as they are between the two ports: after the sender's NAT, and before the receiver's. So the rules
//! see a service's backend, not its VIP.
//!
//! `model/src/tables/state/policy` compiles the policies that select a local endpoint into a rule list per direction.
//! Rules refer to shared address sets, so a container that starts changes only set entries. Lists and sets are named by
//! a hash: a new list is written beside the old one, and the port then switches.
//!
//! 1. `from_container` checks a packet after its NAT (`policy_egress`), and `deliver` before the receiver's
//!    (`policy_ingress`). A flag in `Port` and one in `Fdb` keep all other endpoints off this path.
//! 2. `policy::check` looks the connection up. If it is new, or the agent has changed any list or set since its
//!    verdict, `rules::evaluate` walks the list, unless a socket of this host has opened the connection. Multicast
//!    copies are evaluated one by one, without an entry.

mod connection;
mod entry;
mod multicast;
mod pickup;
mod progress;
mod rules;

pub(crate) use self::{
    connection::check,
    multicast::{check_copy, describe},
};
