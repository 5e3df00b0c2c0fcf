//! `lictor resolver` in front of the real resolvers: a transcript makes a mistake, follows the remedy, and checks again.
//!
//! Each transcript has a machine of its own (`machine.sh`), in which `$on 'COMMAND'` runs a command; `bin` has its
//! tools. `LICTOR=/path/to/lictor` tests another binary, as command and as agent.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::program::{DNSMASQ, NAMED, UNBOUND, require};
use crate::transcript::{repository, run_file};
use crate::{hold, namespaces, own_network, resolved_root};

#[test]
fn each_remedy_mends_its_hop() {
    require("ip", "iproute2");
    require("python3", "python3");
    for program in [DNSMASQ, NAMED, UNBOUND] {
        require(program.name, program.package);
    }
    let lictor = std::env::var_os("LICTOR").unwrap_or_else(|| env!("CARGO_BIN_EXE_lictor").into());
    let unshare = own_network("exec unshare --pid --fork sh \"$0\" \"$@\"");
    hold("resolver", |case| {
        let mut machine = Command::new(&unshare[0])
            .args(&unshare[1..])
            .arg(case.with_file_name("machine.sh"))
            .arg(&lictor)
            .arg(resolved_root())
            .current_dir(repository())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // The transcript writes to /etc, so it must not begin before the machine has its own.
        let said = BufReader::new(machine.stdout.take().unwrap()).lines().next();
        assert_eq!(said.transpose().unwrap().as_deref(), Some("ready"));
        let (pid, namespaces) = (machine.id(), namespaces().join(" "));
        let on = format!(
            "nsenter --target {pid} {namespaces} --pid=/proc/{pid}/ns/pid_for_children \
             env -i PATH=/run/bin:/usr/bin:/usr/sbin sh -ec"
        );
        let result = run_file(case, &[("on", &on)]);
        // Closes its standard input, which ends it.
        machine.wait().unwrap();
        result
    });
}
