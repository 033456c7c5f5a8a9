//! `highwater`: the broker, its tools, its benchmark and its demo in one binary.

fn main() -> std::process::ExitCode {
    highwater_cli::main()
}
