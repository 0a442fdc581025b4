//! Reads and prints join tokens, so that no other user of the host sees them.

use std::{
    fs::File,
    io::{self, BufRead as _, IsTerminal as _, Read as _},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use overlay_gossip::transport::JoinToken;
use overlay_util::text_file;
use rustix::fs::{FileType, Mode, fchmod, fstat};

use super::output::print_error;

/// The permission bits of the group and of others.
const SHARED: u32 = 0o077;

/// Reads a token from a file, or from standard input if the path is `-`.
pub(super) fn read_token(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    let read = if path != "-" {
        open(path)?.take(JoinToken::MAX_FILE_BYTES + 1).read_to_end(&mut bytes)
    } else if io::stdin().is_terminal() {
        eprint!("Token: ");
        io::stdin().lock().read_until(b'\n', &mut bytes)
    } else {
        io::stdin().take(JoinToken::MAX_FILE_BYTES + 1).read_to_end(&mut bytes)
    };
    let remedy = "give the output of `overlay cluster token`";
    let length = read.map_err(|error| anyhow!("cannot read the token: {error}; {remedy}"))?;
    ensure!(length as u64 <= JoinToken::MAX_FILE_BYTES, "the input is too long for a token; {remedy}");
    let text = text_file::decode(bytes).map_err(anyhow::Error::msg)?;
    // `cluster key install` prints the key's ID before the token.
    let token = text.split_whitespace().next_back();
    token.map(str::to_owned).with_context(|| format!("the input is empty; {remedy}"))
}

fn open(path: &Path) -> Result<File> {
    let name = path.to_string_lossy();
    ensure!(
        name.parse::<JoinToken>().is_err(),
        "other users can see a token in the command line; give a file with it, or pass it on standard input"
    );
    let file = File::open(path)
        .map_err(|error| anyhow!("cannot open {name}: {error}; give a file with the token"))?;
    if file.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & SHARED != 0) {
        print_error(&format!("other users may read the cluster key in {name}; delete that file"));
    }
    Ok(file)
}

/// Makes a file that standard output is redirected to private. The shell has created it with the user's umask.
pub(super) fn protect_output() {
    let Ok(file) = fstat(io::stdout()) else { return };
    if FileType::from_raw_mode(file.st_mode).is_file()
        && file.st_mode & SHARED != 0
        && let Err(error) = fchmod(io::stdout(), Mode::from_raw_mode(file.st_mode & !SHARED))
    {
        print_error(&format!(
            "other users may read the cluster key in the output file ({error}); delete it after use"
        ));
    }
}
