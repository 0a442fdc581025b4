//! Console output: progress with elapsed time, aligned tables, and colour on terminals.

use std::{
    env,
    fmt::Display,
    io::{IsTerminal as _, Write as _, stdout},
    sync::mpsc::{RecvTimeoutError, Sender, channel},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

/// Shorter work shows no elapsed time.
const MIN_SHOWN: Duration = Duration::from_secs(2);
/// Interval of progress lines when stdout is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

fn terminal() -> bool {
    stdout().is_terminal()
}

fn colour(code: &str, text: &str) -> String {
    if terminal() && env::var_os("NO_COLOR").is_none() {
        format!("\x1b[{code}m{text}\x1b[0m")
    } else {
        text.to_owned()
    }
}

/// Colours a success.
pub(crate) fn good(text: &str) -> String {
    colour("32", text)
}

/// Colours a failure.
pub(crate) fn bad(text: &str) -> String {
    colour("31", text)
}

/// Formats a heading.
pub(crate) fn heading(text: &str) -> String {
    colour("1", text)
}

/// Formats a duration as `12 s`.
pub(crate) fn seconds(time: Duration) -> String {
    format!("{} s", time.as_secs_f64().round())
}

/// Work in progress. Prints a line at the start and, for long work, the elapsed time.
#[derive(Debug)]
pub(crate) struct Progress {
    start: Instant,
    ticker: Option<(Sender<()>, JoinHandle<()>)>,
}

impl Progress {
    /// Starts with `what`, as in `installing  libllvm22 (apt)`.
    pub(crate) fn start(what: impl Display) -> Self {
        let what = what.to_string();
        if terminal() {
            print!("{what}");
            flush();
        } else {
            println!("{what}");
        }
        Self::tick(what, false)
    }

    /// Shows `what` only while the work runs; the caller prints the final line.
    pub(crate) fn quiet(what: impl Display) -> Self {
        Self::tick(what.to_string(), true)
    }

    fn tick(what: String, quiet: bool) -> Self {
        let start = Instant::now();
        let (done, waiting) = channel();
        let ticker = thread::spawn(move || {
            let tick = if terminal() { Duration::from_secs(1) } else { LOG_INTERVAL };
            while waiting.recv_timeout(tick) == Err(RecvTimeoutError::Timeout) {
                let time = seconds(start.elapsed());
                if terminal() {
                    print!("\r{what}  {time}");
                    flush();
                } else {
                    println!("{what}  still running after {time}");
                }
            }
            let time = start.elapsed();
            match (terminal(), time >= MIN_SHOWN) {
                // Clear the line.
                (true, _) if quiet => print!("\r\x1b[K"),
                (false, _) if quiet => {}
                (true, true) => println!("\r{what}  {}", seconds(time)),
                (true, false) => println!(),
                (false, true) => println!("{what}  done in {}", seconds(time)),
                (false, false) => {}
            }
        });
        Self { start, ticker: Some((done, ticker)) }
    }

    /// Stops the display; returns the elapsed time.
    pub(crate) fn finish(mut self) -> Duration {
        self.end();
        self.start.elapsed()
    }

    fn end(&mut self) {
        if let Some((done, ticker)) = self.ticker.take() {
            drop(done);
            // A panic in the thread has already been printed.
            let _ = ticker.join();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.end();
    }
}

fn flush() {
    // A closed stdout is not an error.
    let _ = stdout().flush();
}

/// Prints rows in aligned columns, indented by two. The first row is the heading; numbers are right-aligned.
pub(crate) fn table(rows: &[Vec<String>]) {
    for (index, line) in overlay_lab::aligned(rows).into_iter().enumerate() {
        println!("{}", if index == 0 { heading(&line) } else { line });
    }
}
