//! The ways in which journal entries are dropped or altered.

use grapevine_pipeline::loss::{Loss, altered, dropped};

pub(super) const NO_JOURNAL: Loss = dropped("journal_not_found", "found no journal files to read");
pub(super) const UNREADABLE: Loss = dropped("journal_unreadable", "failed to read the journal; retrying");
pub(super) const DAMAGED_FILE: Loss =
    dropped("journal_file_damaged", "skipped the rest of a damaged journal file");
pub(super) const DAMAGED_ENTRY: Loss = dropped("journal_entry_damaged", "skipped a damaged journal entry");
pub(super) const TOO_OLD: Loss =
    dropped("journal_max_age", "skipped journal entries that were not sent yet but are older than `max_age`");
pub(super) const GAP: Loss = dropped(
    "journal_gap",
    "journald deleted entries before they were read; raise its `SystemMaxUse` or `RuntimeMaxUse`",
);
pub(super) const ERASED: Loss = dropped(
    "journal_erased",
    "the journal was erased, as by a reboot, while it had unsent entries; set `Storage=persistent` for journald",
);
pub(super) const SUPPRESSED: Loss = dropped(
    "journal_rate_limit",
    "journald suppressed messages of a unit that logs too fast; raise the unit's `LogRateLimitBurst`",
);
pub(super) const KERNEL_MISSED: Loss = dropped(
    "journal_kernel_overflow",
    "the kernel overwrote messages before journald had read them; raise the kernel parameter `log_buf_len`",
);
pub(super) const NO_MESSAGE: Loss = dropped(
    "journal_no_message",
    "skipped a journal entry without a MESSAGE field; `json: true` sends all fields",
);
pub(super) const NO_LABELS: Loss =
    dropped("journal_no_labels", "skipped a journal entry that has no labels; set `labels` in the job");
pub(super) const BAD_FIELD: Loss =
    altered("journal_field_unreadable", "omitted a journal field that is damaged or too large");
pub(super) const NOT_UTF8: Loss =
    altered("journal_invalid_utf8", "replaced bytes that are not UTF-8 in a journal message");
