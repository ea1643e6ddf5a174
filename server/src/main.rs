//! The `kontiki` binary. Its commands are in the library: see [`kontiki_server::cli`].

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    kontiki_server::allocator::release_memory_promptly();
    kontiki_server::cli::main()
}
