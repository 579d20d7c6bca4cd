//! The `[audit]` settings, and the limits of the internal tenant that stores the audit trail.

use crate::config::keys::table;
use crate::config::limits::{DeletionMode, Limits};
use crate::config::units::{ByteSize, Period};

/// The tenant that stores the audit trail. Clients cannot name it.
pub const AUDIT_TENANT: &str = "__audit__";
/// The label of the streams of the audit trail.
pub const AUDIT_LABEL: &str = "__audit__";
/// The label `tenant` of a record whose tenants are invalid or too many. No tenant can have this name.
pub const OTHER_TENANT: &str = "<other>";

table! {
    /// The audit trail, which a node records if users are configured.
    AuditWritten => Audit {
        /// How long audit records are kept, regardless of `limits.retention_period` and `limits.retention_stream`. The
        /// default covers a quarterly review without keeping personal data much longer. The minimum is `1d`. With 0 they
        /// are kept indefinitely.
        retention_period: Period = Period::days(90),
    }
}

impl Audit {
    /// Checks the values.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let period = self.retention_period;
        if !period.is_zero() && period < Period::days(1) {
            return Err(format!(
                "`audit.retention_period` = `{period}` is too short; retention works in whole days, so the minimum \
                 is `1d`"
            ));
        }
        Ok(())
    }

    /// The limits of [`AUDIT_TENANT`]. It shares the query limits of `[limits]`, except those that would hide records.
    pub(crate) fn limits(&self, everyone: &Limits) -> Limits {
        Limits {
            retention_period: self.retention_period,
            retention_stream: Vec::new(),
            deletion_mode: DeletionMode::Disabled,
            max_query_lookback: Period::ZERO,
            max_line_size: ByteSize(0),
            required_labels: Vec::new(),
            minimum_labels_number: 0,
            blocked_queries: Vec::new(),
            ..everyone.clone()
        }
    }
}
