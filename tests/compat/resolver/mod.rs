//! Tests `lictor resolver` with real resolvers. Each transcript misconfigures one, applies the
//! suggested fix, and checks again.
//!
//! Each transcript gets its own sandbox (`machine.sh`), whose tools are in `bin`. `$on 'COMMAND'`
//! runs a command in the sandbox. Set `LICTOR=/path/to/lictor` to test another binary, as both CLI
//! and agent.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::program::{DNSMASQ, NAMED, UNBOUND, require_program};
use crate::transcript::{repository_root, run_transcript_file};
use crate::{check_transcripts, nsenter_flags, systemd_resolved_root, unshare_command};

#[test]
fn each_suggested_fix_repairs_its_hop() {
    require_program("ip", "iproute2");
    require_program("python3", "python3");
    for program in [DNSMASQ, NAMED, UNBOUND] {
        require_program(program.name, program.package);
    }
    let lictor = std::env::var_os("LICTOR").unwrap_or_else(|| env!("CARGO_BIN_EXE_lictor").into());
    let unshare = unshare_command("exec unshare --pid --fork sh \"$0\" \"$@\"");
    check_transcripts("resolver", |case| {
        let mut sandbox = Command::new(&unshare[0])
            .args(&unshare[1..])
            .arg(case.with_file_name("machine.sh"))
            .arg(&lictor)
            .arg(systemd_resolved_root())
            .current_dir(repository_root())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // The transcript writes to /etc, so wait until the sandbox has its own copy.
        let first_line = BufReader::new(sandbox.stdout.take().unwrap()).lines().next();
        assert_eq!(first_line.transpose().unwrap().as_deref(), Some("ready"));
        let pid = sandbox.id();
        let namespaces = nsenter_flags().join(" ");
        let on = format!(
            "nsenter --target {pid} {namespaces} --pid=/proc/{pid}/ns/pid_for_children \
             env -i PATH=/run/bin:/usr/bin:/usr/sbin sh -ec"
        );
        let result = run_transcript_file(case, &[("on", &on)]);
        // `wait` closes the sandbox's stdin, which makes it exit.
        sandbox.wait().unwrap();
        result
    });
}
