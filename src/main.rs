//! Entry point of the `lictor` binary, which passes its arguments to the CLI.

/// The agent allocates and frees small objects on many threads; see the note on this dependency in
/// `Cargo.toml`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    lictor::run(std::env::args_os().collect())
}
