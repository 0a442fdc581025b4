//! Bandwidth limits, by token bucket qdiscs inside a container's namespace.
//!
//! On the host's end of the pair they would see no traffic: our programs redirect frames before its ingress qdisc, and
//! `bpf_redirect_peer` bypasses its egress qdisc. Both qdiscs of the container's end see every frame.

use std::time::Duration;

use netlink_packet_core::{DefaultNla, Nla as _, NlasIterator};
use netlink_packet_route::{
    RouteNetlinkMessage,
    link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage},
    tc::{
        TcAction, TcActionAttribute, TcActionMirror, TcActionMirrorOption, TcActionOption, TcActionType,
        TcAttribute, TcFilterU32Option, TcHandle, TcMessage, TcMirror, TcMirrorActionType, TcOption,
        TcU32Key, TcU32Selector, TcU32SelectorFlags,
    },
};
use overlay_common::hash::fnv1a;
use overlay_model::tables::Ifindex;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::{
    Host,
    container::Container,
    links::Link,
    socket::{RtnlError, Verb},
    veth::{link_up, no_link_local},
};

// From `linux/pkt_sched.h`; the netlink crate does not support tbf.
const TCA_TBF_PARMS: u16 = 1;
const TCA_TBF_RATE64: u16 = 4;
const TCA_TBF_BURST: u16 = 6;
const TC_LINKLAYER_ETHERNET: u8 = 1;
/// The unit of `tc_tbf_qopt::buffer` is 64 ns (`PSCHED_SHIFT`).
const TICKS_PER_SECOND: u128 = 1_000_000_000 >> 6;

/// The handle that every ingress qdisc has.
const INGRESS: TcHandle = TcHandle { major: 0xffff, minor: 0 };
/// The queue holds 25 ms of traffic, as with the `bandwidth` plugin.
const QUEUES_PER_SECOND: u64 = 40;
/// The minimum queue size in bytes: two GSO packets.
const MIN_QUEUE: u64 = 128 << 10;

/// A limit in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// Bytes per second.
    pub rate: u64,
    /// The burst size in bytes.
    pub burst: u64,
}

impl Limit {
    /// The most that its qdisc can pass in this time.
    pub fn max_bytes(self, time: Duration) -> u64 {
        let tokens = u64::try_from(u128::from(self.rate) * time.as_micros() / 1_000_000).unwrap_or(u64::MAX);
        // A bucket holds at least two frames.
        tokens.saturating_add(self.burst).saturating_add(MIN_QUEUE)
    }
}

/// The name of the ifb device in the container that shapes an attachment's ingress traffic.
pub fn ifb_name(attachment: &impl ToString) -> String {
    format!("ifb{:08x}", fnv1a(attachment.to_string().bytes()) as u32)
}

impl Host {
    /// The devices that have a qdisc of one of these kinds.
    pub async fn with_qdisc(&self, kinds: &[&str]) -> Result<Vec<Ifindex>, RtnlError> {
        Ok(self.qdiscs(kinds).await?.into_iter().map(|(device, _)| device).collect())
    }

    async fn qdiscs(&self, kinds: &[&str]) -> Result<Vec<(Ifindex, TcMessage)>, RtnlError> {
        let has_kind =
            |one: &TcAttribute| matches!(one, TcAttribute::Kind(kind) if kinds.contains(&kind.as_str()));
        let qdisc = |reply| {
            let RouteNetlinkMessage::NewQueueDiscipline(qdisc) = reply else { return None };
            qdisc
                .attributes
                .iter()
                .any(has_kind)
                .then_some((Ifindex(qdisc.header.index.cast_unsigned()), qdisc))
        };
        let all = RouteNetlinkMessage::GetQueueDiscipline(TcMessage::default());
        Ok(self.rtnl.request(all, Verb::Dump).await?.into_iter().filter_map(qdisc).collect())
    }
}

impl Container {
    /// Limits what a device sends.
    pub async fn limit_egress(&self, link: &Link, limit: Limit) -> Result<(), RtnlError> {
        let tbf = message(link, TcHandle::ROOT, "tbf", tbf_options(limit, link.mtu));
        self.create(RouteNetlinkMessage::NewQueueDiscipline(tbf)).await
    }

    /// Limits what a device receives. Only egress can queue, so the frames go through a new ifb device.
    pub async fn limit_ingress(&self, link: &Link, ifb: &str, limit: Limit) -> Result<(), RtnlError> {
        let mut device = LinkMessage::default();
        device.attributes = vec![
            LinkAttribute::IfName(ifb.to_owned()),
            LinkAttribute::Mtu(link.mtu),
            LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Ifb)]),
        ];
        self.create(RouteNetlinkMessage::NewLink(device)).await?;
        let ifb = self.link(ifb).await?.ok_or(RtnlError::Kernel(Errno::NODEV))?;
        no_link_local(&self.0.rtnl, ifb.ifindex).await?;
        self.limit_egress(&ifb, limit).await?;
        link_up(&self.0.rtnl, ifb.ifindex, true).await?;
        let mut qdisc = message(link, TcHandle::INGRESS, "ingress", Vec::new());
        qdisc.header.handle = INGRESS;
        self.create(RouteNetlinkMessage::NewQueueDiscipline(qdisc)).await?;
        let mut filter = message(link, INGRESS, "u32", redirect_all(&ifb));
        filter.header.info = (libc::ETH_P_ALL as u16).to_be().into();
        self.create(RouteNetlinkMessage::NewTrafficFilter(filter)).await
    }

    /// Whether the device exists and has a tbf qdisc.
    pub async fn is_limited(&self, name: &str) -> Result<bool, RtnlError> {
        Ok(self.limit(name).await?.is_some())
    }

    /// The limit of a device's tbf qdisc.
    pub async fn limit(&self, name: &str) -> Result<Option<Limit>, RtnlError> {
        let Some(link) = self.link(name).await? else { return Ok(None) };
        let qdiscs = self.0.qdiscs(&["tbf"]).await?.into_iter().filter(|(device, _)| *device == link.ifindex);
        Ok(qdiscs.flat_map(|(_, qdisc)| qdisc.attributes).find_map(|attribute| tbf_limit(&attribute)))
    }

    async fn create(&self, message: RouteNetlinkMessage) -> Result<(), RtnlError> {
        self.0.rtnl.request(message, Verb::Create).await.map(drop)
    }
}

fn message(link: &Link, parent: TcHandle, kind: &str, options: Vec<TcOption>) -> TcMessage {
    let mut message = TcMessage::with_index(link.ifindex.0.cast_signed());
    message.header.parent = parent;
    message.attributes = vec![TcAttribute::Kind(kind.into()), TcAttribute::Options(options)];
    message
}

fn tbf_options(Limit { rate, burst }: Limit, mtu: u32) -> Vec<TcOption> {
    let saturated = |value: u64| u32::try_from(value).unwrap_or(u32::MAX).to_ne_bytes();
    // tbf drops every frame that is longer than its bucket.
    let burst = burst.max(2 * u64::from(mtu));
    // struct tc_tbf_qopt: rate and peak rate (a tc_ratespec of 12 bytes each), limit, buffer, mtu.
    let mut parameters = [0; 36];
    parameters[1] = TC_LINKLAYER_ETHERNET;
    parameters[8..12].copy_from_slice(&saturated(rate));
    parameters[24..28].copy_from_slice(&saturated((rate / QUEUES_PER_SECOND).max(MIN_QUEUE)));
    let option = |kind, value: &[u8]| TcOption::Other(DefaultNla::new(kind, value.to_vec()));
    vec![
        option(TCA_TBF_PARMS, &parameters),
        option(TCA_TBF_RATE64, &rate.to_ne_bytes()),
        option(TCA_TBF_BURST, &saturated(burst)),
    ]
}

/// The inverse of `tbf_options`. The kernel reports the burst as the time that it takes at the rate.
fn tbf_limit(attribute: &TcAttribute) -> Option<Limit> {
    let TcAttribute::Options(options) = attribute else { return None };
    let mut nested = vec![0; options.first()?.value_len()];
    options.first()?.emit_value(&mut nested);
    let option =
        |kind| NlasIterator::new(&nested[..]).map_while(Result::ok).find(|option| option.kind() == kind);
    let parameters = option(TCA_TBF_PARMS)?;
    let number = |offset: usize| Some(u32::from_ne_bytes(*parameters.value().get(offset..)?.first_chunk()?));
    let rate = match option(TCA_TBF_RATE64) {
        Some(rate) => u64::from_ne_bytes(*rate.value().first_chunk()?),
        None => number(8)?.into(),
    };
    Some(Limit {
        rate,
        burst: (u128::from(rate) * u128::from(number(28)?) / TICKS_PER_SECOND).try_into().ok()?,
    })
}

/// `u32 match u32 0 0 action mirred egress redirect dev DEVICE`. More kernels have u32 than matchall.
fn redirect_all(device: &Link) -> Vec<TcOption> {
    let mut all = TcU32Selector::default();
    (all.flags, all.nkeys, all.keys) = (TcU32SelectorFlags::Terminal, 1, vec![TcU32Key::default()]);
    let mut redirect = TcMirror::default();
    redirect.generic.action = TcActionType::Stolen;
    (redirect.eaction, redirect.ifindex) = (TcMirrorActionType::EgressRedir, device.ifindex.0);
    let mut action = TcAction::default();
    action.attributes = vec![
        TcActionAttribute::Kind(TcActionMirror::KIND.into()),
        TcActionAttribute::Options(vec![TcActionOption::Mirror(TcActionMirrorOption::Parms(redirect))]),
    ];
    [TcFilterU32Option::Selector(all), TcFilterU32Option::Action(vec![action])].map(TcOption::U32).into()
}
