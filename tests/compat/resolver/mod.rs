//! `lictor resolver` in front of the real resolvers: a transcript makes a mistake, follows the remedy, and checks again.
//!
//! Each transcript has a machine of its own (`machine.sh`), in which `$on 'COMMAND'` runs a command; `bin` has its
//! tools. `LICTOR=/path/to/lictor` tests another binary, as command and as agent.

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
        // The transcript writes to /etc, so it must not begin before the machine has its own.
        let first_line = BufReader::new(sandbox.stdout.take().unwrap()).lines().next();
        assert_eq!(first_line.transpose().unwrap().as_deref(), Some("ready"));
        let (pid, namespaces) = (sandbox.id(), nsenter_flags().join(" "));
        let on = format!(
            "nsenter --target {pid} {namespaces} --pid=/proc/{pid}/ns/pid_for_children \
             env -i PATH=/run/bin:/usr/bin:/usr/sbin sh -ec"
        );
        let result = run_transcript_file(case, &[("on", &on)]);
        // Closes its standard input, which ends it.
        sandbox.wait().unwrap();
        result
    });
}
