//! The join token: one line that gives a new node a key and seed addresses.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    str::FromStr,
};

use data_encoding::BASE64URL_NOPAD;
use overlay_common::hash::fnv1a;

use super::key::{Key, KeyId};

/// The prefix of a token, which includes its version.
const PREFIX: &str = "overlay1.";
/// Maximum number of seeds in a token.
pub const MAX_SEEDS: usize = 8;
/// Maximum token length in characters. Longer input is not decoded.
const MAX_LEN: usize = 512;

/// A key, and the addresses of nodes that have it.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    key: Key,
    seeds: Vec<SocketAddr>,
}

/// An error from parsing or creating a token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text is not a token.
    #[error("this is not a valid join token; copy the whole line that `overlay cluster init` printed")]
    NoToken,
    /// The number of seeds is out of range.
    #[error("a join token has 1 to {MAX_SEEDS} seeds, not {0}; list that many nodes of the cluster")]
    Seeds(usize),
    /// A seed is link-local, and so ambiguous across interfaces.
    #[error(
        "the seed {0} is link-local, so other hosts cannot reach it; use an address that all hosts can reach"
    )]
    LinkLocal(SocketAddr),
}

/// Whether an address is link-local (RFC 3927, RFC 4291 section 2.5.6).
fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

impl JoinToken {
    /// Maximum size of a file with a token.
    pub const MAX_FILE_BYTES: u64 = 16 << 10;

    /// Creates a token from a key and seeds.
    ///
    /// # Errors
    ///
    /// Fails if there are no seeds or more than eight, or one is link-local.
    pub fn new(key: Key, seeds: Vec<SocketAddr>) -> Result<Self, TokenError> {
        if let Some(seed) = seeds.iter().find(|seed| is_link_local(seed.ip())) {
            return Err(TokenError::LinkLocal(*seed));
        }
        match seeds.len() {
            1..=MAX_SEEDS => Ok(Self { key, seeds }),
            other => Err(TokenError::Seeds(other)),
        }
    }

    /// The key.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// The seed addresses.
    pub fn seeds(&self) -> &[SocketAddr] {
        &self.seeds
    }

    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = self.key.id().to_bytes().to_vec();
        bytes.extend(self.key.secret());
        for seed in &self.seeds {
            match seed.ip() {
                IpAddr::V4(ip) => {
                    bytes.push(4);
                    bytes.extend(ip.octets());
                }
                IpAddr::V6(ip) => {
                    bytes.push(6);
                    bytes.extend(ip.octets());
                }
            }
            bytes.extend(seed.port().to_be_bytes());
        }
        let sum = checksum(&bytes);
        bytes.extend(sum);
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (bytes, sum) = bytes.split_last_chunk()?;
        if checksum(bytes) != *sum {
            return None;
        }
        let (&id, rest) = bytes.split_first_chunk()?;
        let (&secret, mut rest) = rest.split_first_chunk()?;
        let mut seeds = Vec::new();
        while let Some((family, after)) = rest.split_first() {
            let (ip, after) = match family {
                4 => ip::<4>(after)?,
                6 => ip::<16>(after)?,
                _ => return None,
            };
            let (&port, after) = after.split_first_chunk()?;
            seeds.push(SocketAddr::new(ip, u16::from_be_bytes(port)));
            rest = after;
        }
        Self::new(Key::from_parts(KeyId::from_bytes(id), secret), seeds).ok()
    }
}

fn ip<const N: usize>(bytes: &[u8]) -> Option<(IpAddr, &[u8])>
where
    IpAddr: From<[u8; N]>,
{
    bytes.split_first_chunk::<N>().map(|(ip, rest)| (IpAddr::from(*ip), rest))
}

/// Detects a truncated or mistyped token.
fn checksum(bytes: &[u8]) -> [u8; 4] {
    let hash = fnv1a(bytes.iter().copied());
    ((hash ^ (hash >> 32)) as u32).to_be_bytes()
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", BASE64URL_NOPAD.encode(&self.to_bytes()))
    }
}

impl fmt::Debug for JoinToken {
    /// Omits the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("key", &self.key).field("seeds", &self.seeds).finish()
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text = text.trim();
        let body = text.strip_prefix(PREFIX).filter(|_| text.len() <= MAX_LEN).ok_or(TokenError::NoToken)?;
        let bytes = BASE64URL_NOPAD.decode(body.as_bytes()).map_err(|_| TokenError::NoToken)?;
        Self::from_bytes(&bytes).ok_or(TokenError::NoToken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(seeds: usize) -> JoinToken {
        let all = ["192.0.2.1:7946", "[2001:db8::1]:7946", "198.51.100.7:1", "[fd00::2]:65535"];
        let seeds = all.iter().cycle().take(seeds).map(|seed| seed.parse().expect("an address")).collect();
        let key = Key::from_parts(KeyId::from_bytes([1, 2, 3, 4]), [0xa5; Key::LEN]);
        JoinToken::new(key, seeds).expect("a token")
    }

    #[test]
    fn token_round_trips() {
        for seeds in 1..=MAX_SEEDS {
            let token = token(seeds);
            assert_eq!(token.to_string().parse(), Ok(token.clone()));
            assert_eq!(format!(" {token}\n").parse(), Ok(token), "surrounding whitespace is ignored");
        }
    }

    #[test]
    fn link_local_seeds_are_rejected() {
        let key = || Key::from_parts(KeyId::from_bytes([1, 2, 3, 4]), [0xa5; Key::LEN]);
        for (seed, is_valid) in [
            ("[fe80::1]:7946", false),
            ("[fe80::1%2]:7946", false),
            ("169.254.1.1:7946", false),
            ("[fd00::1]:7946", true),
            ("192.168.1.1:7946", true),
        ] {
            let seed: SocketAddr = seed.parse().expect("an address");
            assert_eq!(JoinToken::new(key(), vec![seed]).is_ok(), is_valid, "{seed}");
        }
    }

    #[test]
    fn every_changed_character_is_found() {
        for seeds in 1..=3 {
            let text = token(seeds).to_string();
            assert!(text.parse::<JoinToken>().is_ok(), "control");
            for index in 0..text.len() {
                for byte in (b'!'..=b'~').filter(|byte| *byte != text.as_bytes()[index]) {
                    let mut altered = text.clone().into_bytes();
                    altered[index] = byte;
                    let altered = String::from_utf8(altered).expect("ASCII");
                    assert_eq!(altered.parse::<JoinToken>(), Err(TokenError::NoToken), "{altered}");
                }
            }
        }
    }

    #[test]
    fn truncated_and_extended_tokens_are_rejected() {
        let text = token(2).to_string();
        assert!(text.parse::<JoinToken>().is_ok(), "control");
        for length in 0..text.len() {
            assert_eq!(text[..length].parse::<JoinToken>(), Err(TokenError::NoToken), "{length}");
        }
        for byte in '!'..='~' {
            assert_eq!(format!("{text}{byte}").parse::<JoinToken>(), Err(TokenError::NoToken), "{byte}");
        }
        assert_eq!(format!("{PREFIX}{}", "A".repeat(4096)).parse::<JoinToken>(), Err(TokenError::NoToken));
    }

    #[test]
    fn a_token_has_seeds() {
        let key = Key::from_parts(KeyId::from_bytes([0; 4]), [0; Key::LEN]);
        let seed = SocketAddr::from(([192, 0, 2, 1], 1));
        for count in [0, MAX_SEEDS + 1] {
            assert_eq!(JoinToken::new(key.clone(), vec![seed; count]), Err(TokenError::Seeds(count)));
        }
        assert!(JoinToken::new(key, vec![seed]).is_ok(), "control");
    }

    #[test]
    fn no_secret_is_shown() {
        assert!(!format!("{:?}", token(1)).contains("165"), "0xa5");
    }
}
