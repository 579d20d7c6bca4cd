//! The `grapevine` binary.

fn main() -> std::process::ExitCode {
    grapevine::cli::program::main()
}
