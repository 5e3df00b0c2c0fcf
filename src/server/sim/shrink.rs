//! Shrinks a failing script to one with fewer steps that still fails.

use crate::sim::script::SimScript;

/// Removes steps while the script still fails, running it at most `ATTEMPTS_MAX` times.
pub(super) fn minimize_failing_script(
    script: &SimScript,
    fails: impl Fn(&SimScript) -> bool,
) -> SimScript {
    let mut shortest = script.clone();
    let mut attempts_left = ATTEMPTS_MAX;
    // Try removing large chunks of steps first, then halve the chunk size.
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

/// Maximum number of runs spent on shrinking.
const ATTEMPTS_MAX: u32 = 60;
