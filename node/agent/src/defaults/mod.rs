//! The jobs that a joined host runs by default, and the mark of a configuration that follows them.
//!
//! `agent join` writes the jobs into `agent.yml`, and ends the file with a checksum. While that checksum holds, the agent runs
//! the jobs of its own release instead. Those in the file are the start for an edit, and serve a rollback to a release that has
//! none of its own.
//!
//! Keep the names of the jobs, because positions are saved under them. List any newly collected files in the upgrade notes.

pub mod generated;
pub mod jobs;
mod syslog_files;
