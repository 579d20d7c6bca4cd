//! The limits to which a node can fit an entry without losing any of its text.

/// A limit that rejects entries only if the operator has set it, or if the node has several tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SoftLimit {
    FutureTime,
    LineSize,
    LabelCount,
    LabelNameLength,
    LabelValueLength,
    MetadataCount,
    MetadataSize,
}

impl SoftLimit {
    pub(super) const ALL: [SoftLimit; 7] = [
        SoftLimit::FutureTime,
        SoftLimit::LineSize,
        SoftLimit::LabelCount,
        SoftLimit::LabelNameLength,
        SoftLimit::LabelValueLength,
        SoftLimit::MetadataCount,
        SoftLimit::MetadataSize,
    ];

    /// The name of its setting.
    pub(crate) fn key(self) -> &'static str {
        match self {
            SoftLimit::FutureTime => "creation_grace_period",
            SoftLimit::LineSize => "max_line_size",
            SoftLimit::LabelCount => "max_label_names_per_series",
            SoftLimit::LabelNameLength => "max_label_name_length",
            SoftLimit::LabelValueLength => "max_label_value_length",
            SoftLimit::MetadataCount => "max_structured_metadata_entries_count",
            SoftLimit::MetadataSize => "max_structured_metadata_size",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SoftLimit;
    use crate::config::Config;

    fn load(file: &str) -> Config {
        Config::load(file, [], []).unwrap()
    }

    #[test]
    fn a_limit_is_soft_until_it_is_set_or_the_node_has_several_tenants() {
        assert_eq!(load("").limits.soft, SoftLimit::ALL.into());
        assert_eq!(load("tenancy = 'header'").limits.soft, [].into());

        let defaults = crate::config::keys::values(&load("").limits);
        for limit in SoftLimit::ALL {
            let setting = format!("limits.{} = {}", limit.key(), defaults[limit.key()]);
            let others = SoftLimit::ALL.into_iter().filter(|other| *other != limit).collect();

            assert_eq!(load(&setting).limits.soft, others);
            assert_eq!(load(&format!("tenants.fake.{setting}")).tenants["fake"].limits.soft, others);
            assert_eq!(load(&format!("{setting}\n[tenants.fake]")).tenants["fake"].limits.soft, others);
        }
    }

    #[test]
    fn a_reload_applies_a_limit_that_is_set_to_its_default_value() {
        for table in ["limits", "tenants.fake.limits"] {
            let change = load("").changed_to(&load(&format!("{table}.max_line_size = '256KB'")));

            assert_eq!(change.taken, [format!("{table}.max_line_size")]);
        }
    }
}
