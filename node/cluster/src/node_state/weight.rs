//! Applies a changed `cluster.weight` by adding or removing tokens in proportion, which moves only the difference.

use std::path::Path;

use grapevine_base::state_file::StateFile;
use grapevine_gossip::limits::TOKENS_PER_MEMBER_MAX;
use grapevine_gossip::ring::{NodeId, Token};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const FILE: StateFile<Baseline> = StateFile::json("cluster/weight.json", 1 << 16);

/// The weight with which the node joined, and the tokens that it got. There are none until the next start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Baseline {
    weight: u16,
    tokens: Vec<u64>,
}

/// Returns the tokens with which the node starts. The membership task saves them.
pub(crate) fn tokens_for(data_dir: &Path, name: &NodeId, tokens: Vec<Token>, weight: u16) -> Vec<Token> {
    let stored = FILE.read_blocking(data_dir).ok().flatten();
    let baseline = match stored.clone().filter(|_| !tokens.is_empty()) {
        Some(stored) if !stored.tokens.is_empty() => stored,
        stored => Baseline {
            weight: stored.map_or(weight, |stored| stored.weight),
            tokens: tokens.iter().map(|token| token.0).collect(),
        },
    };
    if stored.as_ref() != Some(&baseline)
        && let Err(error) = FILE.write_blocking(data_dir, &baseline)
    {
        tracing::info!(%error, "failed to record the weight of this node; keeping its tokens");
        return tokens;
    }
    let count = baseline
        .tokens
        .len()
        .saturating_mul(weight.into())
        .div_ceil(baseline.weight.max(1).into())
        .min(TOKENS_PER_MEMBER_MAX);
    if count != tokens.len() {
        tracing::info!(
            before = tokens.len(),
            after = count,
            "changed the number of tokens to match the weight"
        );
        return resized(baseline.tokens, name, count);
    }
    tokens
}

/// The original tokens come first, because they were chosen to balance the ring.
fn resized(mut original: Vec<u64>, name: &NodeId, count: usize) -> Vec<Token> {
    original.sort_by_key(|token| xxh3_64(&token.to_le_bytes()));
    let extra = (0..).map(|n| xxh3_64_with_seed(name.as_str().as_bytes(), n));
    let mut tokens: Vec<Token> = original.into_iter().chain(extra).take(count).map(Token).collect();
    tokens.sort_unstable();
    tokens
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
        assert_eq!(start(&halved, 100), original);
    }
}
