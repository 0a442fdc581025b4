//! Derives the key that all managers of a swarm compute independently.
//!
//! The input is the secret in the manager join token, which every manager's engine returns and no worker knows.
//! Rotating that token or the swarm's CA changes the secret, and thus any key derived afterwards.

use overlay_gossip::transport::{Key, KeyId};
use ring::hkdf::{HKDF_SHA256, KeyType, Salt};

use super::{is_base36, is_id};

/// The HKDF info string. Another use of the secret, or another derivation, needs a different one.
const INFO: &[u8] = b"overlay gossip key 1";
/// The lengths in the join token, in characters:
/// <https://github.com/moby/swarmkit/blob/master/ca/config.go>, `GenerateJoinToken`.
const DIGEST_LENGTH: usize = 50;
const SECRET_LENGTH: usize = 25;

/// Why there is no key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DeriveError {
    /// The join token has an unexpected format. It is never printed, since it may be almost valid.
    #[error(
        "the engine's manager join token is not of the form SWMTKN-1-DIGEST-SECRET; set the key: docker plugin set PLUGIN KEY=/PATH/TO/TOKEN"
    )]
    Token,
    /// The cluster ID has an unexpected format.
    #[error(
        "the engine's id of the swarm is not 25 letters and digits; set the key: docker plugin set PLUGIN KEY=/PATH/TO/TOKEN"
    )]
    Cluster,
    /// HKDF failed.
    #[error("no key can be derived; set the key: docker plugin set PLUGIN KEY=/PATH/TO/TOKEN")]
    Hkdf,
}

/// The HKDF output length: the key ID and the secret.
struct Length;

impl KeyType for Length {
    fn len(&self) -> usize {
        KeyId::LEN + Key::LEN
    }
}

/// Derives a swarm's key from its manager join token (`SWMTKN-1-DIGEST-SECRET`) with HKDF-SHA256 (RFC 5869), salted
/// with the cluster ID.
///
/// # Errors
///
/// If the token or the ID has an unexpected format.
pub(crate) fn derive(manager_token: &str, cluster_id: &str) -> Result<Key, DeriveError> {
    let secret = secret(manager_token).ok_or(DeriveError::Token)?;
    if !is_id(cluster_id) {
        return Err(DeriveError::Cluster);
    }
    let mut bytes = [0; KeyId::LEN + Key::LEN];
    Salt::new(HKDF_SHA256, cluster_id.as_bytes())
        .extract(secret.as_bytes())
        .expand(&[INFO], Length)
        .and_then(|okm| okm.fill(&mut bytes))
        .map_err(|_| DeriveError::Hkdf)?;
    let (&id, rest) = bytes.split_first_chunk().ok_or(DeriveError::Hkdf)?;
    let secret = rest.try_into().map_err(|_| DeriveError::Hkdf)?;
    Ok(Key::from_parts(KeyId::from_bytes(id), secret))
}

/// The secret in a join token.
fn secret(token: &str) -> Option<&str> {
    let (digest, secret) = token.strip_prefix("SWMTKN-1-")?.split_once('-')?;
    let has_valid_lengths = digest.len() == DIGEST_LENGTH && secret.len() == SECRET_LENGTH;
    (has_valid_lengths && is_base36(digest) && is_base36(secret)).then_some(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: &str = "juylj275ss1yfvkfj6svmqbc0";
    const TOKEN: &str =
        "SWMTKN-1-3bec7oeiw7g6s7ijwe2dkt9c2pabhwk5wpnj9f7lb6dokazmhv-4eci7wriu0mx1tuosm993iyfk";

    #[test]
    fn matches_an_independent_hkdf() {
        let key = derive(TOKEN, CLUSTER).expect("a key");
        assert_eq!(key, derive(TOKEN, CLUSTER).expect("a key"), "it is always the same");
        // Computed with another HMAC-SHA256 implementation. All versions in a swarm must derive the same key.
        assert_eq!(key.id().to_string(), "6f304984");
        assert_eq!(
            data_encoding::HEXLOWER.encode(key.secret()),
            "7f36976fa969ac65b83a4eaa4f314936356e31ef783f0fbac05f07048ed8b69b"
        );
    }

    #[test]
    fn the_key_depends_on_the_swarm_and_the_secret() {
        let key = derive(TOKEN, CLUSTER).expect("a key");
        let cluster = CLUSTER.replace('j', "k");
        let token = TOKEN.replace("-4eci", "-4ecj");
        for other in [derive(TOKEN, &cluster), derive(&token, CLUSTER)] {
            let other = other.expect("a key");
            assert_ne!(other.id(), key.id());
            assert_ne!(other.secret(), key.secret());
        }
    }

    #[test]
    fn malformed_tokens_and_ids_are_refused() {
        assert!(derive(TOKEN, CLUSTER).is_ok(), "the control");
        let (digest, secret) = (&TOKEN[9..59], &TOKEN[60..]);
        for token in [
            String::new(),
            "SWMTKN-1-".to_owned(),
            "SWMTKN-1--".to_owned(),
            format!("SWMTKN-1-{digest}"),
            format!("SWMTKN-1-{digest}-"),
            format!("SWMTKN-2-{digest}-{secret}"),
            format!("SWMKEY-1-{digest}-{secret}"),
            format!("SWMTKN-1-{digest}-{secret}-{secret}"),
            format!("SWMTKN-1-{digest}-{secret}\n"),
            format!("SWMTKN-1-{digest}-{}", secret.to_uppercase()),
            format!("SWMTKN-1-{digest}-{}", &secret[1..]),
            format!("SWMTKN-1-{digest}-{}é", &secret[2..]),
        ] {
            assert_eq!(derive(&token, CLUSTER), Err(DeriveError::Token), "{token}");
        }
        for cluster in ["", &CLUSTER[1..], "juylj275ss1yfvkfj6svmqbc-"] {
            assert_eq!(derive(TOKEN, cluster), Err(DeriveError::Cluster), "{cluster}");
        }
    }
}
