//! Gossip keys, and the key ID that each datagram carries unencrypted.
//!
//! A secret has 24 random bytes, the ID of its cluster (6 bytes) and a serial number (2 bytes). The first key of a cluster
//! is random throughout, and each successor copies the cluster ID. Earlier versions take all 32 bytes as random, so their
//! tokens and key rings carry the order too.

use std::{cmp::Ordering, fmt, io, str::FromStr};

use rustix::rand::{GetRandomFlags, getrandom};

/// A key identifier, which reveals nothing about the secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId([u8; Self::LEN]);

/// A gossip key. Possessing it grants cluster membership.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    id: KeyId,
    secret: [u8; Self::LEN],
}

/// The error for a malformed key ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a key id is 8 hexadecimal digits; copy one from the list of keys")]
pub struct InvalidKeyId;

impl KeyId {
    /// Its length in bytes.
    pub const LEN: usize = 4;

    /// The ID with this wire form.
    pub const fn from_bytes(bytes: [u8; Self::LEN]) -> Self {
        Self(bytes)
    }

    pub(super) const fn to_bytes(self) -> [u8; Self::LEN] {
        self.0
    }
}

impl Key {
    /// The length of the secret in bytes.
    pub const LEN: usize = 32;

    /// The offsets of the cluster ID and the serial number in the secret.
    const CLUSTER_ID: usize = 24;
    const SERIAL: usize = 30;

    /// Generates a random key, which is the first key of a new cluster.
    ///
    /// # Errors
    ///
    /// Fails if the kernel provides no random bytes.
    pub fn generate() -> io::Result<Self> {
        Ok(Self { id: KeyId(random()?), secret: random()? })
    }

    /// Generates the next key of the same cluster.
    pub(super) fn successor(&self) -> io::Result<Self> {
        let mut next = Self::generate()?;
        next.secret[Self::CLUSTER_ID..Self::SERIAL].copy_from_slice(self.cluster_id());
        next.secret[Self::SERIAL..].copy_from_slice(&self.serial().wrapping_add(1).to_be_bytes());
        Ok(next)
    }

    /// Compares the serial numbers as RFC 1982 does: the newer key is greater. `None` if the cluster IDs differ.
    pub(crate) fn order(&self, other: &Self) -> Option<Ordering> {
        let distance = self.serial().wrapping_sub(other.serial()).cast_signed();
        (self.cluster_id() == other.cluster_id()).then(|| distance.cmp(&0))
    }

    fn cluster_id(&self) -> &[u8] {
        &self.secret[Self::CLUSTER_ID..Self::SERIAL]
    }

    const fn serial(&self) -> u16 {
        u16::from_be_bytes([self.secret[Self::SERIAL], self.secret[Self::SERIAL + 1]])
    }

    /// A key that was derived or read elsewhere.
    pub const fn from_parts(id: KeyId, secret: [u8; Self::LEN]) -> Self {
        Self { id, secret }
    }

    /// The key's ID.
    pub fn id(&self) -> KeyId {
        self.id
    }

    /// The key material.
    pub const fn secret(&self) -> &[u8; Self::LEN] {
        &self.secret
    }
}

/// Random bytes from the kernel. Once its generator is initialized, such small reads are never short (getrandom(2)).
pub(super) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let length = getrandom(&mut bytes, GetRandomFlags::empty())?;
    if length < N {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", u32::from_be_bytes(self.0))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Debug for Key {
    /// Omits the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("id", &self.id).finish_non_exhaustive()
    }
}

impl FromStr for KeyId {
    type Err = InvalidKeyId;

    fn from_str(text: &str) -> Result<Self, InvalidKeyId> {
        // `from_str_radix` would accept a sign.
        if text.len() != 2 * Self::LEN || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(InvalidKeyId);
        }
        u32::from_str_radix(text, 16).map(|id| Self(id.to_be_bytes())).map_err(|_| InvalidKeyId)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_eight_digits() {
        let id = KeyId([0x0a, 0, 0xff, 1]);
        assert_eq!(id.to_string(), "0a00ff01");
        assert_eq!("0a00ff01".parse(), Ok(id));
        for text in ["", "0a00ff0", "0a00ff011", "+a00ff01", "0a00ff0g", "0a00ff0é"] {
            assert_eq!(text.parse::<KeyId>(), Err(InvalidKeyId), "{text}");
        }
    }

    #[test]
    fn no_secret_is_shown() {
        let key = Key::from_parts(KeyId([1, 2, 3, 4]), [0xab; Key::LEN]);
        assert_eq!(format!("{key:?}"), "Key { id: 01020304, .. }");
    }

    #[test]
    fn a_successor_is_newer_even_if_its_serial_number_wraps() -> io::Result<()> {
        for byte in [0, 0x7f, 0xff] {
            let first = Key::from_parts(KeyId([0; 4]), [byte; Key::LEN]);
            let third = first.successor()?.successor()?;
            assert_eq!(third.order(&first), Some(Ordering::Greater));
            assert_eq!(first.order(&third), Some(Ordering::Less));
            assert_eq!(third.order(&Key::generate()?), None);
            assert_ne!(third.secret[..Key::CLUSTER_ID], first.secret[..Key::CLUSTER_ID]);
        }
        Ok(())
    }

    #[test]
    fn two_keys_differ() {
        let (one, other) = (Key::generate().expect("a key"), Key::generate().expect("a key"));
        assert_ne!(one.secret, other.secret);
        assert_ne!(one.secret, [0; Key::LEN]);
    }
}
