//! Tests the tables, and the decision what is new.
