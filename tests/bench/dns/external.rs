//! Servers that run already × a name → how many answers each gave, printed.

use std::io::{self, Write as _};
use std::time::Duration;

use crate::load::{self, LoadPlan};
use crate::query::{self, ExpectedResponse, NOERROR, TYPE_A};
use crate::scenarios::QuerySource;
use crate::{BenchOptions, io_error, process};

/// Asks each server by itself, one after the other. `clients.py` reads what this prints: a line for each, with the number
/// of answers.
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
            return Err(io_error(format!("{server} gives wrong answers about {}", options.name)));
        }
        writeln!(io::stdout(), "{}", stats.answers)?;
    }
    Ok(())
}
