//! What the node's limits for a tenant mean for an import.

use std::time::Duration;

use grapevine_logql::quantity::{format_binary_bytes, parse_duration};
use grapevine_storage::index::Day;
use serde_json::Value;

use crate::obstacles::may_obstruct_import;

/// The size of a push before compression. It stays below the default body limit of common proxies.
const BATCH_BYTES: usize = 1 << 20;
/// The maximum number of streams in a push.
const BATCH_STREAMS: usize = 1000;

/// The limits as the node publishes them.
#[derive(Debug)]
pub(super) struct Limits(Value);

impl Limits {
    pub(super) fn parse(response: &str) -> Option<Limits> {
        Some(Limits(serde_json::from_str::<Value>(response).ok()?.get_mut("limits")?.take()))
    }

    /// A size such as `256KB`, whose units are binary, or `None` if it is zero.
    fn size(&self, name: &str) -> Option<usize> {
        let text = self.0[name].as_str()?;
        let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
        let power = ["B", "KB", "MB", "GB", "TB"].iter().position(|known| *known == unit)?;
        Some(number.parse::<usize>().ok()?.saturating_mul(1 << (10 * power))).filter(|size| *size > 0)
    }

    fn megabytes(&self, name: &str) -> Option<usize> {
        Some((self.0[name].as_f64()? * f64::from(1 << 20)) as usize).filter(|size| *size > 0)
    }

    /// The size at which a batch is sent. A push above a burst size would never be accepted.
    pub(super) fn batch_bytes(&self) -> usize {
        let of_tenant = self.megabytes("ingestion_rate_mb").and(self.megabytes("ingestion_burst_size_mb"));
        let of_stream = self.size("per_stream_rate_limit").and(self.size("per_stream_rate_limit_burst"));
        of_tenant.into_iter().chain(of_stream).map(|burst| burst.div_ceil(4)).fold(BATCH_BYTES, usize::min)
    }

    pub(super) fn batch_streams(&self) -> usize {
        let limit = self.0["max_global_streams_per_user"].as_u64().filter(|limit| *limit > 0);
        limit.map_or(BATCH_STREAMS, |limit| BATCH_STREAMS.min(limit.div_ceil(4) as usize))
    }

    /// How long a stream's rate limit needs to allow `bytes` more, if there is such a limit.
    pub(super) fn stream_refill_time(&self, bytes: usize) -> Option<Duration> {
        Some(Duration::from_secs_f64(bytes as f64 / self.size("per_stream_rate_limit")? as f64))
    }

    /// The length above which the node shortens a line without an error.
    pub(super) fn truncates_at(&self) -> usize {
        self.size("max_line_size").filter(|_| self.0["max_line_size_truncate"] == true).unwrap_or(usize::MAX)
    }

    /// Whether the node keeps a stream with this many labels as it is.
    pub(super) fn allows_label_count(&self, count: usize) -> bool {
        self.is_within("max_label_names_per_series", count)
    }

    /// Whether the node keeps a label of this size as it is.
    pub(super) fn allows_label(&self, name: &str, value: &str) -> bool {
        self.is_within("max_label_name_length", name.len())
            && self.is_within("max_label_value_length", value.len())
    }

    fn is_within(&self, name: &str, number: usize) -> bool {
        self.0[name].as_u64().is_none_or(|limit| number as u64 <= limit)
    }

    pub(super) fn increments_timestamps(&self) -> bool {
        self.0["increment_duplicate_timestamp"] == true
    }

    fn stream_periods(&self) -> impl Iterator<Item = i64> {
        self.0["retention_stream"].as_array().into_iter().flatten().filter_map(|rule| period(&rule["period"]))
    }

    /// The first day of which the node keeps any entries, and the setting that decides it.
    pub(super) fn first_day(&self, now: i64) -> Option<(Day, &'static str)> {
        let retention =
            period(&self.0["retention_period"]).map(|period| self.stream_periods().fold(period, i64::max));
        let max_age =
            period(&self.0["reject_old_samples_max_age"]).filter(|_| self.0["reject_old_samples"] == true);
        let limits = retention
            .zip(Some("retention_period"))
            .into_iter()
            .chain(max_age.zip(Some("reject_old_samples")));
        limits.min().map(|(age, setting)| (Day::of(now.saturating_sub(age)), setting))
    }

    /// Warnings about the other limits, for an import that starts at day `first` and reads `stored_bytes` of chunks.
    pub(super) fn warnings(&self, first: Day, stored_bytes: u64, now: i64) -> Vec<String> {
        let mut warnings = Vec::new();
        let first = self.first_day(now).map_or(first, |(day, _)| day.max(first));
        let shortest = self.stream_periods().chain(period(&self.0["retention_period"])).min();
        if let Some(day) =
            shortest.map(|period| Day::of(now.saturating_sub(period))).filter(|day| *day > first)
        {
            warnings.push(format!(
                "the node's retention drops some streams before {day}; see `limits.retention_stream`"
            ));
        }
        if period(&self.0["max_out_of_order_age"]).is_some() {
            warnings.push(
                "the node's `limits.max_out_of_order_age` rejects older days; set it to 0 during the import"
                    .to_owned(),
            );
        }
        for (name, value) in self.0.as_object().into_iter().flatten() {
            let applies = match name.as_str() {
                "reject_old_samples" => false, // The days that it affects are reported as skipped.
                "max_query_lookback" => {
                    period(value).is_some_and(|age| Day::of(now.saturating_sub(age)) >= first)
                }
                _ => may_obstruct_import(name, value),
            };
            if applies {
                warnings.push(format!(
                    "the node's `limits.{name}` can make the import or its verification fail; if so, remove \
                     it and repeat the import"
                ));
            }
        }
        let rate =
            self.megabytes("ingestion_rate_mb").into_iter().chain(self.size("per_stream_rate_limit")).min();
        if let Some(rate) = rate.map(|rate| rate as u64).filter(|rate| stored_bytes > *rate) {
            warnings.push(format!(
                "the node limits the import to about {}/s; to speed it up, raise `limits.ingestion_rate_mb` \
                 and `limits.per_stream_rate_limit`",
                format_binary_bytes(rate)
            ));
        }
        warnings
    }
}

/// A duration in nanoseconds, or `None` if it is zero.
fn period(value: &Value) -> Option<i64> {
    parse_duration(value.as_str()?).filter(|period| *period > 0)
}
