//! The BPF maps and their accessors.

mod added;
mod connections;
mod counters;
mod direct;
mod events;
mod flags;
mod loops;
mod multicast;
mod network;
mod policy;
mod published;
mod services;
mod translation;

pub(crate) use self::{
    added::Added,
    connections::{
        Placement, Room, Slot, Stored, check_room, conntrack_config, fragment, port_tracking, refuse,
        seconds, set_fragment, track_bulk, track_port,
    },
    counters::{count, count_drop},
    direct::{is_direct_net, is_direct_path, is_sample_due, nanos},
    events::{EventRecord, admit_event, count_lost_event, submit_event, submit_sample},
    loops::repeat,
    multicast::{
        charge_rate, copies, floods_neigh, has_multicast, is_within_burst, is_within_rate, listener,
        refund_rate, set_copies, submit_snooped,
    },
    network::{
        Network, config, endpoint, fdb, fdb_of_word, is_foreign_frame, is_net, is_vtep, member, membership,
        multipath, neigh, net, network, port, route, vtep, wireguard,
    },
    policy::{count_hit, is_peer, rule},
    published::published,
    services::{affinity, backend, count_flow, serving, set_affinity, vip},
    translation::{
        add_bulk_flow, add_translation, bulk_flow, bulk_path, cache_quiet, delete_bulk_flow,
        ensure_bulk_path, has_long_flows, is_cached_quiet, micros, millis, record_length, source_ports,
        translation,
    },
};
