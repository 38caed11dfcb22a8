//! `stead` as the lab's tests start it. It lacks the commands of `lab`, so it is quicker to copy to a server.

fn main() -> std::process::ExitCode {
    stead_lab::under_test::main()
}
