//! Reports skipped tests.

use std::io::Write as _;

/// Reports to `cargo xtask test` that the test `name` is skipped, and why. The test must then return.
///
/// It bypasses the test harness, which hides the output of passing tests.
pub fn skip(name: &str, reason: &str) {
    let mut out = std::io::stdout().lock();
    // Nothing can be reported if standard output is closed.
    let _ = writeln!(out, "\nskipped: {name}: {reason}").and_then(|()| out.flush());
}
