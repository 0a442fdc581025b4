//! A steady client of the server `answer`.

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpStream},
    path::Path,
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
    time::{Duration, SystemTime},
};

use anyhow::{Result, ensure};
use overlay_lab::{figure, inside};

const PAUSE: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(3);
/// Of the connections that stay open, half are busy and half are idle.
const OPEN: usize = 20;

/// What a client has seen.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) requests: usize,
    /// The errors of the requests on new connections.
    pub(crate) failed: Vec<String>,
    /// The open connections that broke.
    pub(crate) lost: usize,
}

fn connect(to: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&to, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

fn request(mut stream: &TcpStream) -> io::Result<()> {
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n")?;
    let mut lines = BufReader::new(stream).lines();
    // Three lines of header, an empty one, and the body.
    for _ in 0..5 {
        lines.next().ok_or(io::ErrorKind::UnexpectedEof)??;
    }
    Ok(())
}

/// Runs `work` while a client in a namespace opens a connection to each address every 50 ms, and keeps `open` to the first.
pub(crate) fn during(
    netns: &Path,
    to: &[SocketAddr],
    open: usize,
    work: impl FnOnce() -> Result<()>,
) -> Result<Tally> {
    let connections = inside(netns, || (0..open).map(|_| connect(to[0])).collect::<io::Result<Vec<_>>>())??;
    connections.iter().try_for_each(request)?;
    let (working, done) = channel::<()>();
    let client = move || {
        let (mut tally, mut busy) = (Tally::default(), connections);
        let mut idle = busy.split_off(open / 2);
        while done.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
            busy.retain(|stream| request(stream).is_ok());
            for to in to {
                tally.requests += 1;
                let result = connect(*to).and_then(|stream| request(&stream));
                tally.failed.extend(result.err().map(|error| {
                    format!("{to} at {}: {error}", humantime::format_rfc3339_millis(SystemTime::now()))
                }));
            }
        }
        idle.retain(|stream| request(stream).is_ok());
        Tally { lost: open - busy.len() - idle.len(), ..tally }
    };
    thread::scope(|scope| {
        let client = scope.spawn(|| inside(netns, client));
        let worked = work();
        drop(working);
        let tally = client.join().expect("the client does not panic");
        worked.and(tally)
    })
}

/// Runs `work`, and fails if a request fails or an open connection breaks meanwhile.
pub(crate) fn loses_nothing(
    name: &str,
    netns: &Path,
    to: SocketAddr,
    work: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let tally = during(netns, &[to], OPEN, work)?;
    figure(name, "open connections lost", format!("{} of {OPEN}", tally.lost));
    figure(name, "new connections failed", format!("{} of {}", tally.failed.len(), tally.requests));
    ensure!(tally.requests > 0 && tally.lost == 0 && tally.failed.is_empty(), "{tally:?}");
    Ok(())
}
