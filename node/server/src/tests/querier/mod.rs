//! Tests of whole queries, on one node and on several.

mod background_columns;
mod cluster;
mod columns;
mod errors;
mod explain;
mod lookup;
mod overlap;
mod reference;
mod remote;
mod search;
mod selective;
mod services;
mod sites;
mod slices;
mod streams;
mod summaries;
mod tables;
