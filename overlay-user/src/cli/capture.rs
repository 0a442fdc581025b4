//! `overlay capture`.
//!
//! The programs redirect frames past the host's end of a pair, so the tap is on the container's own interface. Dropped
//! frames come from the agent, and appear on a second interface.

use std::{
    fs::OpenOptions,
    io::{self, IsTerminal as _, Write},
    os::unix::fs::OpenOptionsExt as _,
    thread,
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use data_encoding::BASE64;
use pcap_file::{
    DataLink,
    pcapng::{
        PcapNgWriter,
        blocks::{
            enhanced_packet::{EnhancedPacketBlock, EnhancedPacketOption},
            interface_description::{InterfaceDescriptionBlock, InterfaceDescriptionOption},
            opt_common::CommonOption,
        },
    },
};
use tokio::{
    select,
    signal::ctrl_c,
    sync::mpsc::{self, Receiver, Sender},
    time::sleep,
};

use super::{
    args::Capture,
    container::{self, Interface},
    output::print_error,
};
use crate::{
    api::{
        client::{ATTACH_TIMEOUT, Client},
        types::{DroppedFrame, EndpointInfo, FrameQuery},
    },
    kernel::traffic::Tap,
    util::words::quoted,
};

/// The longest frame that Wireshark reads.
const SNAPLEN: u32 = 262_144;
/// Packets that wait to be written. Beyond them the kernel drops its copies, so a slow reader delays no packet.
const QUEUE: usize = 256;
/// The directions in the option `epb_flags`.
const INBOUND: u32 = 1;
const OUTBOUND: u32 = 2;

type Packet = EnhancedPacketBlock<'static>;

pub(super) async fn run(client: &Client, args: &Capture) -> Result<String> {
    ensure!(
        args.write.is_some() || !io::stdout().is_terminal(),
        "pcapng is binary; add -w FILE, or pipe it to `tshark -r -`"
    );
    let endpoints: Vec<EndpointInfo> = client.get("/v1/endpoints").await?;
    let found = container::local(&endpoints, &args.name)?;
    let [endpoint] = found[..] else { return Err(container::ambiguous(&args.name, &found)) };
    let Interface { namespace, link } = Interface::find(client, endpoint).await?;
    let tap = (!args.dropped)
        .then(|| namespace.enter(|| Tap::open(&link.name)))
        .transpose()
        .context("cannot open a packet socket")?;
    let output: Box<dyn Write> = match &args.write {
        Some(path) => {
            let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
            Box::new(file.with_context(|| format!("cannot create {}", path.display()))?)
        }
        None => Box::new(io::stdout()),
    };
    let (sender, packets) = mpsc::channel(QUEUE);
    let (start, mut count) = (now(), 0);
    if let Some(tap) = tap {
        let sender = sender.clone();
        thread::spawn(move || read_tap(&tap, &sender));
    }
    print_error(&format!("capturing on {} of {}", quoted(&link.name), quoted(container::name(endpoint))));
    let result = select! {
        result = write(output, &link.name, packets, args.count, &mut count) => result,
        result = read_drops(client, &endpoint.id, start, &sender) => result,
        () = sleep(args.duration.unwrap_or(Duration::MAX)) => Ok(()),
        _ = ctrl_c() => Ok(()),
    };
    print_error(&format!("{count} packets captured"));
    let is_closed = |error: &anyhow::Error| {
        error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    };
    result.or_else(|error| if is_closed(&error) { Ok(()) } else { Err(error) }).map(|()| String::new())
}

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Writes each packet at once, so that the file is valid whenever the command ends.
async fn write(
    mut output: impl Write,
    ifname: &str,
    mut packets: Receiver<io::Result<Packet>>,
    limit: Option<u64>,
    count: &mut u64,
) -> Result<()> {
    let mut blocks = PcapNgWriter::new(Vec::new())?;
    for name in [ifname, "dropped"] {
        let options = vec![InterfaceDescriptionOption::IfName(name.into())];
        blocks.write_pcapng_block(InterfaceDescriptionBlock {
            linktype: DataLink::ETHERNET,
            snaplen: SNAPLEN,
            options,
        })?;
    }
    loop {
        let bytes = std::mem::take(blocks.get_mut());
        output.write_all(&bytes).and_then(|()| output.flush()).context("cannot write the capture")?;
        if limit == Some(*count) {
            return Ok(());
        }
        let Some(packet) = packets.recv().await else { return Ok(()) };
        blocks.write_pcapng_block(packet.context("the interface is down or gone")?)?;
        *count += 1;
    }
}

fn read_tap(tap: &Tap, packets: &Sender<io::Result<Packet>>) {
    let mut buffer = vec![0; SNAPLEN as usize];
    loop {
        let packet = tap.receive(&mut buffer).map(|(length, is_outbound)| Packet {
            interface_id: 0,
            timestamp: now(),
            original_len: length as u32,
            data: buffer[..length].to_vec().into(),
            options: vec![EnhancedPacketOption::Flags(if is_outbound { OUTBOUND } else { INBOUND })],
        });
        if packets.blocking_send(packet).is_err() {
            return;
        }
    }
}

async fn read_drops(
    client: &Client,
    endpoint: &str,
    start: Duration,
    packets: &Sender<io::Result<Packet>>,
) -> Result<()> {
    let mut query = FrameQuery { endpoint: endpoint.to_owned(), after_ns: start.as_nanos() as u64 };
    loop {
        let frames: Vec<DroppedFrame> = client.post("/v1/flows/frames", &query, &[], ATTACH_TIMEOUT).await?;
        for frame in frames {
            let policy = frame.policy.map(|policy| format!(", policy {policy}")).unwrap_or_default();
            let comment = CommonOption::Comment(format!("dropped: {}{policy}", frame.reason).into());
            let packet = Packet {
                interface_id: 1,
                timestamp: Duration::from_nanos(frame.time_ns),
                original_len: frame.length,
                data: BASE64
                    .decode(frame.data.as_bytes())
                    .ok()
                    .context("the agent sent an invalid frame")?
                    .into(),
                options: vec![EnhancedPacketOption::Common(comment)],
            };
            query.after_ns = frame.time_ns;
            if packets.send(Ok(packet)).await.is_err() {
                return Ok(());
            }
        }
    }
}
