//! Chooses the tokens of a joining node so that every node gets a fair share.
//!
//! With 64 random tokens each, nodes end up 6 % (10 nodes) to 24 % (1,000 nodes) above the mean. Here each token is the
//! best of [`CANDIDATES`] points by three criteria: the sum of squared relative deviations of the load as *any*
//! replica, the same sum for the load as first node of a zone, and how well long ranges are split. The last two matter
//! for future joins. Nodes that hold everything anyway (fewer nodes than replicas, or one per zone) would otherwise
//! leave long ranges and uneven zones that later nodes could not correct. Half of the candidates are uniformly random.
//! The other half come from the ranges of the most loaded nodes, which prevents outliers in large clusters. The crate's
//! README has the resulting balance.
//!
//! Joining nodes that know of each other ([`place_all`]) each place all of them in name order, so they account for each
//! other without coordination. Those that do not are placed independently, and later joins restore the balance.

use super::{Draw, Member, NodeId, Ring, Token, Weight, Zone, board::Board};
use crate::limits::TOKENS_PER_MEMBER_MAX;

/// The number of tokens for a node of mean weight. More tokens balance the ring better, but enlarge gossip messages and
/// every table of ranges.
pub const TOKENS: usize = 64;

/// The minimum number of tokens for a node of any weight. With fewer, single ranges would dominate its load.
pub(crate) const TOKENS_MIN: usize = 32;

/// The number of candidates evaluated for each token.
pub(crate) const CANDIDATES: usize = 256;

const _: () = assert!(TOKENS_MIN <= TOKENS && TOKENS <= TOKENS_PER_MEMBER_MAX);

/// A node that is joining the ring.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Joiner {
    /// Its name.
    pub id: NodeId,
    /// Its failure domain.
    pub zone: Zone,
    /// Its relative share of the data.
    pub weight: Weight,
}

/// Chooses sorted, unused tokens for a node with this weight and zone to join `ring`. There are at most
/// [`TOKENS_PER_MEMBER_MAX`]. The same `draw` gives the same tokens.
pub fn choose_tokens(ring: &Ring, weight: Weight, zone: &Zone, rf: usize, draw: &mut Draw) -> Vec<Token> {
    let mut board = Board::new(ring, zone, weight, rf);
    let mut tokens = Vec::new();
    let count = token_count(ring, weight);
    for placed in 1..=count {
        let Some(token) = board.best_candidate(CANDIDATES, placed as f64 / count as f64, draw) else { break };
        board.insert(token);
        tokens.push(token);
    }
    tokens.sort_unstable();
    tokens
}

/// Places `joiners` one at a time, in name order. Every node that sees the same ring and joiners computes the same
/// tokens. Joiners that already have tokens in the ring are skipped.
pub fn place_all(ring: &Ring, joiners: &[Joiner], rf: usize) -> Vec<Member> {
    let mut joiners = joiners.to_vec();
    joiners.sort_unstable();
    joiners.dedup_by(|later, earlier| later.id == earlier.id);
    joiners.retain(|joiner| ring.member(&joiner.id).is_none_or(|member| member.tokens.is_empty()));
    let others = |ring: &Ring, id: &NodeId| -> Vec<Member> {
        ring.members().iter().filter(|member| member.id != *id).cloned().collect()
    };
    let mut ring = ring.clone();
    let mut placed = Vec::new();
    for joiner in joiners {
        let mut draw = Draw::named(ring.hash().0, joiner.id.as_str());
        let tokens = choose_tokens(&ring, joiner.weight, &joiner.zone, rf, &mut draw);
        let member = Member { id: joiner.id, zone: joiner.zone, weight: joiner.weight, tokens };
        ring = Ring::new(others(&ring, &member.id).into_iter().chain([member.clone()]));
        placed.push(member);
    }
    placed
}

/// The number of tokens for a node, proportional to its weight relative to the mean, within limits. Beyond the limits,
/// its ranges are longer or shorter instead.
fn token_count(ring: &Ring, weight: Weight) -> usize {
    let weights = ring.members().iter().map(|member| usize::from(member.weight.get()));
    let weight = usize::from(weight.get());
    let (sum, count) = (weights.sum::<usize>() + weight, ring.members().len() + 1);
    (TOKENS * weight * count / sum).clamp(TOKENS_MIN, TOKENS_PER_MEMBER_MAX)
}
