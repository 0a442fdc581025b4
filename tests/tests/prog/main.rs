//! Tests of the eBPF programs on single frames. Each checks the verdict, the output bytes and the counters.
//!
//! The programs run under `BPF_PROG_TEST_RUN`, which needs root but no devices or traffic. Frames are built and parsed
//! with `etherparse`, not with the product's parser. Every dropped frame is paired with a control that is forwarded and
//! differs only in the property under test.

mod anchor;
mod anti_spoofing;
mod arp;
mod connections;
mod dhcp;
mod direct;
mod ecn;
mod encrypted;
mod entropy;
mod external_clients;
mod forward;
mod from_l3;
mod from_netkit;
mod gateway;
mod multicast;
mod nd;
mod nd_spoofing;
mod object;
mod pods;
mod policy;
mod probe;
mod races;
mod random;
mod reasons;
mod reuse;
mod router;
mod services;
mod services_flows;
mod size;
mod slices;
mod stack;
mod to_underlay;
mod too_big;
mod translation;
mod underlay_deliver;
mod underlay_member;
mod underlay_neigh;
mod underlay_outer;
mod underlay_pass;
mod unguarded;
mod v6_encap;
mod v6_outer;
mod v6_short;
