//! Runs the agent without building the node: `cargo run -p grapevine-agent --example agent -- -config.file=…`.

use std::ops::ControlFlow::{Break, Continue};
use std::process::ExitCode;

use grapevine_agent::command::{self, End};

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    match command::prepare(std::env::args().skip(1).collect())? {
        Break(End::Done) => Ok(ExitCode::SUCCESS),
        Break(End::Usage) => Ok(ExitCode::from(2)),
        Continue((config, flags)) => {
            command::run(config, &flags, || ()).await?;
            Ok(ExitCode::SUCCESS)
        }
    }
}
