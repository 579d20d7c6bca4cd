//! The released paths of the items in `grapevine-querier`.

/// The querier: plans queries, selects streams and chunks, scans them, and merges the results.
pub mod querier {
    pub use crate::pushdown;
    pub use grapevine_querier::{LogQuery, Querier, QueryContext, QueryContext as Asker, TENANT_LABEL};

    pub mod context {
        pub use grapevine_querier::request::context::{QueryContext, TENANT_LABEL};
    }

    pub mod diagnostics {
        pub use grapevine_querier::response::diagnostics::{QueryDiagnostics, WireDiagnostics, unreached};
    }

    pub mod error {
        pub use grapevine_querier::response::error::QueryError;
    }

    pub mod explain {
        pub use grapevine_querier::response::explain::Census;
    }

    pub mod frontend {

        pub mod cluster_view {
            pub use grapevine_querier::frontend::cluster_view::ClusterView;
        }

        pub mod fan_out {}

        pub mod shard_assignment {
            pub use grapevine_querier::frontend::shard_assignment::{
                ShardAssigner, ShardAssignment, serves_reads,
            };
        }
    }

    pub mod label_queries {

        pub mod count {
            pub use grapevine_querier::label_queries::count::CountSubquery;
        }

        pub mod fields {
            pub use grapevine_querier::label_queries::fields::{Field, FieldType, are_ids, fields_of};
        }

        pub mod series {
            pub use grapevine_querier::label_queries::series::{LabelResult, NamesSubquery, SeriesSubquery};
        }

        pub mod volume {
            pub use grapevine_querier::label_queries::volume::{Grouping, Tally, Totals, Volume, Volumes};
        }
    }

    pub mod merge {
        pub use grapevine_querier::merge::{MergeBlock, merge, merge_matching};

        pub mod log_query {
            pub use grapevine_querier::merge::log_query::{
                FoundLines, LineJob, LogRequest, LogSubquery, OptionsOf, TopLines, stats_of,
            };
        }

        pub mod metric_query {
            pub use grapevine_querier::merge::metric_query::{
                LeafJob, LeafLocal, MetricRequest, MetricSubquery, edges, span,
            };
        }
    }

    pub mod patterns {
        pub use grapevine_querier::patterns::{
            Mined, PatternQuery, PatternResult, PatternResult as PatternAnswer, PatternSubquery,
            PatternSubquery as PatternQuestion, SentPatterns,
        };

        pub mod miner {
            pub use grapevine_querier::patterns::miner::{CLUSTERS_MAX, Cluster, Miner, Pattern, Word};
        }

        pub mod template {
            pub use grapevine_querier::patterns::template::render;
        }

        pub mod words {
            pub use grapevine_querier::patterns::words::{LINE_BYTES_MAX, WORDS_MAX, has_digit, split};
        }
    }

    pub mod read_repair {
        pub use grapevine_querier::read_repair::{
            FETCHED_MAX, Moment, NoReadRepair, ReadRepair, UNCONFIRMED_MAX, UNCONFIRMED_USUAL, Unconfirmed,
            UnconfirmedItem, UnconfirmedSet,
        };
    }

    pub mod result {
        pub use grapevine_querier::response::result::{
            LineLabels, LogLine, Pairs, QueryResult, Stats, Value,
        };
    }

    pub mod scan {
        pub use grapevine_querier::scan::{Edges, Scanner, Span, StoredLine};

        pub mod executor {
            pub use grapevine_querier::scan::executor::{Job, Reading, Warnings, drive};
        }

        pub mod packs {
            pub use grapevine_querier::scan::packs::{
                ChunkSource, Fetched, PackFile, Packs, Wanted, blocks, columns,
            };
        }
    }

    pub mod select {
        pub use grapevine_querier::select::{
            PackedChunk, STREAMS_MAX, Selection, StreamParts, compile, compile_for, matches, select,
        };

        pub mod block_runs {
            pub use grapevine_querier::select::block_runs::{BlockTimes, Timed, Unit, units};
        }

        pub mod scan_task {
            pub use grapevine_querier::select::scan_task::{
                Fetched, ScanTask, Source, TaskStream, Unreadable, works,
            };
        }
    }

    pub mod subquery {
        pub use grapevine_querier::subquery::{
            ITEM_BYTES, Subquery, SubqueryContext, Taken, pairs_weight, runs,
        };

        pub mod completeness {
            pub use grapevine_querier::subquery::completeness::{incomplete_days, lacks};
        }

        pub mod handler {
            pub use grapevine_querier::subquery::handler::SubqueryHandler;
        }

        pub mod selectors {
            pub use grapevine_querier::subquery::selectors::{
                Bounds, LabelRequest, invalid, log_of, selector_of, selector_text,
            };
        }

        pub mod wire {
            pub use grapevine_querier::subquery::wire::{Frame, Message};
        }
    }

    pub mod tail {

        pub mod cluster {
            pub use grapevine_querier::tail::cluster::{
                ClusterTail, TailEvent, TailRequest, TailResponse, TailSubscription,
            };
        }

        pub mod local {
            pub use grapevine_querier::tail::local::{TailFilter, Tailer};
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::result`")]
    pub mod answer {
        pub use grapevine_querier::response::result::{
            LineLabels, LogLine, Pairs, QueryResult as Answer, Stats, Value,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::context`")]
    pub mod asker {
        pub use grapevine_querier::request::context::{QueryContext as Asker, TENANT_LABEL};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::label_queries::series`")]
    pub mod catalogue {
        pub use grapevine_querier::label_queries::series::{
            LabelResult as Catalogued, NamesSubquery as NamesQuestion, SeriesSubquery as SeriesQuestion,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::label_queries::count`")]
    pub mod count {
        pub use grapevine_querier::label_queries::count::CountSubquery as CountQuestion;
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::scan::executor`")]
    pub mod drive {
        pub use grapevine_querier::scan::executor::{Job, Reading, Warnings, drive};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::label_queries::fields`")]
    pub mod fields {
        pub use grapevine_querier::label_queries::fields::{Field, FieldType, are_ids, fields_of};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::tail::local`")]
    pub mod follow {
        pub use grapevine_querier::tail::local::{TailFilter as Sieve, Tailer};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::read_repair`")]
    pub mod freshness {
        pub use grapevine_querier::read_repair::{
            FETCHED_MAX, Moment, NoReadRepair as NothingUnconfirmed, ReadRepair as Freshness,
            UNCONFIRMED_MAX, UNCONFIRMED_USUAL, Unconfirmed, UnconfirmedItem as Doubt,
            UnconfirmedSet as Found,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::subquery::completeness`")]
    pub mod lacks {
        pub use grapevine_querier::subquery::completeness::{incomplete_days, lacks};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::merge::log_query`")]
    pub mod lines {
        pub use grapevine_querier::merge::log_query::{
            FoundLines, LineJob, LogRequest as LinesWanted, LogSubquery as LineQuestion, OptionsOf,
            TopLines as Best, stats_of,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::frontend::cluster_view`")]
    pub mod neighbours {
        pub use grapevine_querier::frontend::cluster_view::ClusterView as Neighbours;
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::diagnostics`")]
    pub mod notes {
        pub use grapevine_querier::response::diagnostics::{
            QueryDiagnostics as Notes, WireDiagnostics as SentNotes, unreached,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::merge::metric_query`")]
    pub mod numbers {
        pub use grapevine_querier::merge::metric_query::{
            LeafJob, LeafLocal, MetricRequest as LeafWanted, MetricSubquery as LeafQuestion, edges, span,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::scan::packs`")]
    pub mod packs {
        pub use grapevine_querier::scan::packs::{
            ChunkSource, Fetched, PackFile, Packs, Wanted, blocks, columns,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::subquery`")]
    pub mod question {
        pub use grapevine_querier::subquery::{
            ITEM_BYTES, Subquery as Question, SubqueryContext as Piece, Taken, pairs_weight, runs,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::frontend::fan_out`")]
    pub mod scatter {
        pub use grapevine_querier::frontend::cluster_view::ClusterView as Neighbours;
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::subquery::handler`")]
    pub mod serve {
        pub use grapevine_querier::subquery::handler::SubqueryHandler as Reads;
    }

    #[doc(hidden)]
    #[deprecated(note = "use `cluster::token_ranges`")]
    pub mod share {
        pub use grapevine_cluster::token_ranges::TokenRangeSet as Share;
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::subquery::selectors`")]
    pub mod sought {
        pub use grapevine_querier::subquery::selectors::{
            Bounds, LabelRequest as Sought, invalid, log_of, selector_of, selector_text,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::frontend::shard_assignment`")]
    pub mod spread {
        pub use grapevine_querier::frontend::shard_assignment::{
            ShardAssigner as Spread, ShardAssignment as Assigned, serves_reads,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::tail::cluster`")]
    pub mod tails {
        pub use grapevine_querier::tail::cluster::{
            ClusterTail as Ears, TailEvent as Heard, TailRequest as TailWanted, TailResponse as Told,
            TailSubscription as Following,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::select::block_runs`")]
    pub mod units {
        pub use grapevine_querier::select::block_runs::{BlockTimes, Timed, Unit, units};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::label_queries::volume`")]
    pub mod volume {
        pub use grapevine_querier::label_queries::volume::{Grouping, Tally, Totals, Volume, Volumes};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::subquery::wire`")]
    pub mod wire {
        pub use grapevine_querier::subquery::wire::{Frame, Message};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `querier::select::scan_task`")]
    pub mod work {
        pub use grapevine_querier::select::scan_task::{
            Fetched, ScanTask as Work, Source, TaskStream as StreamOfWork, Unreadable, works,
        };
    }
}
