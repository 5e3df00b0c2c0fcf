//! A script that fails → one with fewer steps that fails too.

use crate::sim::script::SimScript;

/// Leaves out what is not needed, within a number of tries.
pub(super) fn shrink(script: &SimScript, fails: impl Fn(&SimScript) -> bool) -> SimScript {
    let mut shortest = script.clone();
    let mut attempts_left = ATTEMPTS_MAX;
    // Many steps at a time first.
    let mut width = shortest.steps.len().div_ceil(2);
    while 0 < width {
        let mut start = 0;
        while start < shortest.steps.len() && 0 < attempts_left {
            let mut shorter = shortest.clone();
            let end = (start + width).min(shorter.steps.len());
            shorter.steps.drain(start..end);
            attempts_left -= 1;
            if fails(&shorter) {
                shortest = shorter;
            } else {
                start = end;
            }
        }
        width /= 2;
    }
    shortest
}

/// How often a script is run for this.
const ATTEMPTS_MAX: u32 = 60;
