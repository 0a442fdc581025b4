//! This node's private keys, which never leave it.
//!
//! The key file has one key in the format of `wg genkey`. During a key rotation it has two, the sending key first. Each
//! key is followed by its round, except in the first round.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use data_encoding::BASE64;
use overlay_util::{
    files,
    secret_file::{self, SecretFileError},
    state_file::StateFile,
};
use rustix::rand::{GetRandomFlags, getrandom};
use x25519_dalek::StaticSecret;
use zeroize::Zeroizing;

use super::{KEY_LEN, NodeKey, PublicKey, Round};
use crate::paths::state::WIREGUARD_KEY;

/// The file in the state directory.
pub const KEY_FILE: &str = WIREGUARD_KEY.name;
/// Maximum line length: a 44-character key, a space, a 20-digit number, and CRLF.
const MAX_LINE_LEN: usize = 67;
/// Maximum number of keys at a time.
const MAX_KEYS: usize = 2;

/// A private key and the public key derived from it.
#[derive(Clone)]
pub struct PrivateKey {
    secret: StaticSecret,
    public: PublicKey,
}

/// A node's private keys, the sending key first.
#[derive(Debug)]
pub struct PrivateKeys {
    path: PathBuf,
    keys: Vec<(Round, PrivateKey)>,
}

/// An error from loading or saving the private keys.
#[derive(Debug, thiserror::Error)]
pub enum PrivateKeyError {
    /// The file cannot be read.
    #[error(transparent)]
    File(#[from] SecretFileError),
    /// The file is malformed.
    #[error("{} holds no WireGuard key; restore a backup, or remove it to generate a new key", .0.display())]
    Invalid(PathBuf),
    /// The file cannot be written.
    #[error("cannot write {}: {error}; free up space, or make the directory writable", path.display())]
    NotWritten {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
}

impl PrivateKeys {
    /// Loads the keys from a state directory, generating one if there is none.
    pub fn open(state_dir: &Path) -> Result<Self, PrivateKeyError> {
        let path = state_dir.join(KEY_FILE);
        let not_written = |error| PrivateKeyError::NotWritten { path: path.clone(), error };
        if path.symlink_metadata().is_err() {
            let key = PrivateKey::generate().map_err(not_written)?;
            match files::create(&path, text(&[(Round::default(), key)]).as_bytes()) {
                // Another process has just created the file; use its key.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                result => result.map_err(not_written)?,
            }
        }
        let text = secret_file::read(&path, (MAX_LINE_LEN * MAX_KEYS) as u64 + 1)?;
        match parse(&text) {
            Some(keys) => Ok(Self { path, keys }),
            None => Err(PrivateKeyError::Invalid(path)),
        }
    }

    /// Keeps only the sending key, as the first round: a cluster file declares one key per node.
    #[must_use]
    pub fn declared(mut self) -> Self {
        self.keys.truncate(1);
        self.keys.iter_mut().for_each(|(round, _)| *round = Round::default());
        self
    }

    /// The public keys, the sending key first.
    pub fn public(&self) -> Vec<NodeKey> {
        self.keys.iter().map(|(round, key)| NodeKey { round: *round, key: key.public, port: None }).collect()
    }

    /// The key of a round.
    pub fn for_round(&self, round: Round) -> Option<&PrivateKey> {
        self.keys.iter().find(|(other, _)| *other == round).map(|(_, key)| key)
    }

    /// Keeps exactly the keys of these rounds, generating those that are missing.
    pub fn set(&mut self, rounds: &[Round]) -> Result<(), PrivateKeyError> {
        let not_written = |error| PrivateKeyError::NotWritten { path: self.path.clone(), error };
        let key = |round: &Round| {
            Ok((*round, self.for_round(*round).cloned().map_or_else(PrivateKey::generate, Ok)?))
        };
        let keys = rounds.iter().map(key).collect::<io::Result<Vec<_>>>().map_err(not_written)?;
        StateFile::new(self.path.clone(), WIREGUARD_KEY.durability)
            .write(text(&keys).as_bytes())
            .map_err(not_written)?;
        self.keys = keys;
        Ok(())
    }
}

/// Serializes keys in the file format.
fn text(keys: &[(Round, PrivateKey)]) -> Zeroizing<String> {
    // Preallocate, because a reallocation would leave copies of the secret in memory.
    let mut text = Zeroizing::new(String::with_capacity(MAX_LINE_LEN * keys.len()));
    for (round, key) in keys {
        BASE64.encode_append(key.bytes(), &mut text);
        if !round.is_first() {
            text.push(' ');
            text.push_str(&round.to_string());
        }
        text.push('\n');
    }
    text
}

fn parse(text: &[u8]) -> Option<Vec<(Round, PrivateKey)>> {
    let lines = text.trim_ascii().split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let keys = lines.map(parse_line).collect::<Option<Vec<_>>>()?;
    let is_valid = keys.len() <= MAX_KEYS && keys.iter().skip(1).all(|(round, _)| *round != keys[0].0);
    is_valid.then_some(keys)
}

fn parse_line(line: &[u8]) -> Option<(Round, PrivateKey)> {
    let (key, round) = match line.iter().position(|byte| *byte == b' ') {
        Some(space) => (&line[..space], str::from_utf8(&line[space + 1..]).ok()?.parse().ok()?),
        None => (line, Round::default()),
    };
    let bytes = Zeroizing::new(BASE64.decode(key).ok()?);
    let bytes = <[u8; KEY_LEN]>::try_from(bytes.as_slice()).map(Zeroizing::new).ok()?;
    Some((round, PrivateKey::new(StaticSecret::from(*bytes))))
}

impl PrivateKey {
    fn new(secret: StaticSecret) -> Self {
        let public = PublicKey(x25519_dalek::PublicKey::from(&secret).to_bytes());
        Self { secret, public }
    }

    fn generate() -> io::Result<Self> {
        let mut key = Zeroizing::new([0_u8; KEY_LEN]);
        // Reads of up to 256 bytes are never short.
        getrandom(&mut key[..], GetRandomFlags::empty())?;
        Ok(Self::new(StaticSecret::from(*key)))
    }

    /// The public key.
    pub fn public(&self) -> PublicKey {
        self.public
    }

    /// The secret, for the WireGuard device.
    pub fn bytes(&self) -> &[u8; KEY_LEN] {
        self.secret.as_bytes()
    }
}

/// Omits the secret.
impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PrivateKey").field("public", &self.public).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;
    use crate::wireguard::InvalidKey;

    /// Alice's keys of RFC 7748 section 6.1, as `wg genkey` and `wg pubkey` write them.
    const PRIVATE: &str = "dwdtCnMYpX08FsFyUbJmRd9ML4frwJkqsXf7pR25LCo=";
    const PUBLIC: &str = "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo=";

    fn write(dir: &Path, text: &str) {
        let path = dir.join(KEY_FILE);
        fs::write(&path, text).expect("written");
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).expect("set");
    }

    fn public(dir: &Path) -> Vec<NodeKey> {
        PrivateKeys::open(dir).expect("read").public()
    }

    #[test]
    fn key_is_generated_once_with_mode_600() {
        let dir = tempfile::tempdir().expect("a directory");
        let keys = public(dir.path());
        assert_eq!((keys.len(), public(dir.path())), (1, keys.clone()));
        let mode = fs::metadata(dir.path().join(KEY_FILE)).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let other = tempfile::tempdir().expect("a directory");
        assert_ne!(public(other.path()), keys);
    }

    #[test]
    fn a_key_from_wg_genkey_is_loaded() {
        let dir = tempfile::tempdir().expect("a directory");
        for text in [PRIVATE.to_owned(), format!("{PRIVATE}\n"), format!("{PRIVATE}\r\n")] {
            write(dir.path(), &text);
            let keys = PrivateKeys::open(dir.path()).expect("read");
            assert_eq!(keys.public(), [PUBLIC.parse::<PublicKey>().expect("a key").into()]);
            assert!(!format!("{keys:?}").contains(PRIVATE));
        }
        assert_eq!(PUBLIC.parse::<PublicKey>().expect("a key").to_string(), PUBLIC);
    }

    #[test]
    fn keys_of_two_rounds_are_saved_in_order() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut keys = PrivateKeys::open(dir.path()).expect("created");
        let (first, [old, new]) = (keys.public()[0], [0, 1].map(Round::new));
        for rounds in [vec![old, new], vec![new, old], vec![new]] {
            keys.set(&rounds).expect("kept");
            let found = public(dir.path());
            assert_eq!(found.iter().map(|key| key.round).collect::<Vec<_>>(), rounds);
            assert_eq!(found, keys.public());
            assert!(found.iter().all(|key| (key.round == old) == (*key == first)));
        }
        let kept = keys.public()[0].key;
        assert_eq!(keys.declared().public(), [kept.into()]);
    }

    #[test]
    fn invalid_key_file_is_rejected_and_left_unchanged() {
        let dir = tempfile::tempdir().expect("a directory");
        let doubled = format!("{PRIVATE}\n{PRIVATE}\n");
        let three = format!("{PRIVATE}\n{PRIVATE} 1\n{PRIVATE} 2\n");
        for text in ["", "key", &PRIVATE[..40], &format!("{PRIVATE}{PRIVATE}"), &doubled, &three] {
            write(dir.path(), text);
            let error = PrivateKeys::open(dir.path()).expect_err("refused").to_string();
            assert!(error.contains("holds no WireGuard key"), "{error}");
            assert_eq!(fs::read_to_string(dir.path().join(KEY_FILE)).expect("there"), text);
            assert_eq!(text.parse::<PublicKey>(), Err(InvalidKey));
        }
        write(dir.path(), PRIVATE);
        let path = dir.path().join(KEY_FILE);
        fs::set_permissions(path, fs::Permissions::from_mode(0o640)).expect("set");
        let error = PrivateKeys::open(dir.path()).expect_err("refused").to_string();
        assert!(error.contains("(mode 640); run chmod 600"), "{error}");
    }
}
