//! Scripted scenarios for bugs that were fixed.
