//! Benchmarks servers that are already running with queries for one name, and prints their answer
//! counts.

use std::io::{self, Write as _};
use std::time::Duration;

use crate::load::{self, LoadPlan};
use crate::query::{self, ExpectedResponse, NOERROR, TYPE_A};
use crate::scenarios::QuerySource;
use crate::{BenchOptions, io_error, process};

/// Measures the servers one at a time, and prints one line per server with its answer count.
/// `clients.py` parses this output.
pub(crate) fn measure(options: &BenchOptions) -> io::Result<()> {
    process::pin_to_core(options.client_core)?;
    let queries = QuerySource::Random(vec![query::encode(&options.name, TYPE_A, 0, options.plain)]);
    for server in &options.servers {
        let plan = LoadPlan {
            target: *server,
            expected: ExpectedResponse::Dns { rcode: NOERROR, answers_min: 1 },
            sockets: options.sockets,
            window: options.window,
            duration: Duration::from_secs_f64(options.seconds),
        };
        let stats = load::run(&queries, &plan)?;
        if 0 < stats.invalid {
            return Err(io_error(format!("{server} returned wrong answers for {}", options.name)));
        }
        writeln!(io::stdout(), "{}", stats.answers)?;
    }
    Ok(())
}
