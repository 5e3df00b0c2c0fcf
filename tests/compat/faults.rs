//! Runs the programs that subject real agents to faults. Fixed seeds make every run choose the same
//! faults.

use crate::cluster::run_python;
use crate::program::require_program;

#[test]
fn history_stays_linearizable_while_servers_fail() {
    require_program("ip", "iproute2");
    run_python("tests/cluster", &["chaos.py", "--server", LICTOR, "--seed", "1"]);
}

#[test]
fn site_recovers_from_each_event() {
    require_program("ip", "iproute2");
    run_python("tests/cluster", &["events.py", "--lictor", LICTOR]);
}

#[test]
fn client_agents_answer_while_machines_fail() {
    require_program("ip", "iproute2");
    run_python("tests/cluster", &["agents.py", "--lictor", LICTOR, "--seed", "1"]);
}

#[test]
fn agent_answers_between_corrupted_packets() {
    run_python("tests/fuzz", &["mangled.py", "--lictor", LICTOR]);
}

const LICTOR: &str = env!("CARGO_BIN_EXE_lictor");
