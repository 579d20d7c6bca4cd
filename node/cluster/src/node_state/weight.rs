//! Applies a changed `cluster.weight` by adding or removing tokens in proportion, which moves only the difference.

use std::path::Path;

use grapevine_base::state_file;
use grapevine_gossip::limits::TOKENS_PER_MEMBER_MAX;
use grapevine_gossip::ring::{NodeId, Token};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const FILE: &str = "cluster/weight.json";
const FILE_BYTES_MAX: u64 = 4096;

/// The weight with which the node joined, and the number of tokens that it got. The number is 0 until the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Baseline {
    weight: u16,
    tokens: usize,
}

/// Returns the tokens with which the node starts. The membership task saves them.
pub(crate) fn tokens_for(data_dir: &Path, name: &NodeId, mut tokens: Vec<Token>, weight: u16) -> Vec<Token> {
    let path = data_dir.join(FILE);
    let stored: Option<Baseline> =
        state_file::read(&path, FILE_BYTES_MAX, |json| Ok(serde_json::from_slice(json)?)).ok().flatten();
    let baseline = match stored.filter(|_| !tokens.is_empty()) {
        Some(stored) if stored.tokens > 0 => stored,
        stored => Baseline { weight: stored.map_or(weight, |stored| stored.weight), tokens: tokens.len() },
    };
    if stored != Some(baseline)
        && let Err(error) = state_file::write(&path, &serde_json::to_vec(&baseline).unwrap_or_default())
    {
        tracing::info!(%error, "failed to record the weight of this node; keeping its tokens");
        return tokens;
    }
    let count = baseline
        .tokens
        .saturating_mul(weight.into())
        .div_ceil(baseline.weight.max(1).into())
        .min(TOKENS_PER_MEMBER_MAX);
    if count != tokens.len() {
        tracing::info!(
            before = tokens.len(),
            after = count,
            "changed the number of tokens to match the weight"
        );
        resize(&mut tokens, name, count);
    }
    tokens
}

/// Tokens that were added for a higher weight are removed first, because the original ones balance the ring better.
fn resize(tokens: &mut Vec<Token>, name: &NodeId, count: usize) {
    let extra: Vec<Token> = (0..TOKENS_PER_MEMBER_MAX as u64)
        .map(|n| Token(xxh3_64_with_seed(name.as_str().as_bytes(), n)))
        .collect();
    tokens.retain(|token| !extra.contains(token));
    tokens.sort_by_key(|token| xxh3_64(&token.0.to_le_bytes()));
    tokens.extend(extra);
    tokens.truncate(count);
    tokens.sort_unstable();
}

#[cfg(test)]
mod tests {
    use super::{Token, tokens_for};

    #[test]
    fn tokens_follow_the_weight_and_only_the_difference_changes() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("cluster")).unwrap();
        let start = |tokens: &[Token], weight| {
            tokens_for(dir.path(), &"n1".parse().unwrap(), tokens.to_vec(), weight)
        };
        assert_eq!(start(&[], 100), []);
        let original: Vec<Token> = (0..64).map(Token).collect();
        let doubled = start(&original, 200);
        assert!(doubled.len() == 128 && original.iter().all(|token| doubled.contains(token)));
        assert_eq!(start(&original, 200), doubled, "after a crash before the tokens were saved");
        assert_eq!(start(&doubled, 200), doubled);
        assert_eq!(start(&doubled, 100), original);
        let halved = start(&original, 50);
        assert!(halved.len() == 32 && halved.iter().all(|token| original.contains(token)));
    }
}
