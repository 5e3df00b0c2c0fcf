//! Defines the `commands!` macro, which generates the `Command` enum and its dispatch methods from
//! the list of commands in `apply/mod.rs`.

macro_rules! commands {
    (|$it:ident, $level:ident| $(
        $(#[$doc:meta])*
        $name:ident($payload:ty) {
            handler: $module:ident::$handler:ident($($argument:expr),+),
            metrics: $metrics:expr,
            description: $description:expr,
        }
    )+) => {
        /// A replicated change to the catalog. See [`crate::catalog::command`] for the encoding
        /// rules.
        #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(tag = "op", rename_all = "snake_case")]
        pub enum Command {
            $($(#[$doc])* $name($payload),)+
            /// A command from a newer lictor version. The Raft state machine stops at it, because
            /// skipping it would make this replica diverge.
            #[serde(other)]
            Unknown,
        }

        #[allow(unused_variables, reason = "most metrics and descriptions do not depend on the payload")]
        impl Command {
            fn execute(
                &self,
                catalog: &mut Catalog,
                revision: Revision,
                $level: CommandLevel,
                changes: &mut Changes,
            ) -> Reply {
                match self {
                    $(Self::$name($it) => $module::$handler(catalog, revision, $($argument,)+ changes),)+
                    Self::Unknown => Reply::Done(revision),
                }
            }

            /// Returns the names of this command's timer metrics, or `None` if it is not measured.
            #[must_use]
            pub fn metrics(&self) -> Option<CommandMetricNames> {
                match self {
                    $(Self::$name($it) => $metrics.into(),)+
                    Self::Unknown => None,
                }
            }

            /// Returns a short description of the command for operators. It omits data that may be
            /// secret, such as the value of a key.
            #[must_use]
            pub fn describe(&self) -> String {
                match self {
                    $(Self::$name($it) => $description.into(),)+
                    Self::Unknown => "a command of a newer version".to_owned(),
                }
            }
        }
    };
}

pub(super) use commands;

#[derive(Clone, Copy)]
pub struct CommandMetricNames {
    /// Name of the timer metric that measures from proposing the command until it is applied, such
    /// as `consul.kvs.apply`. `None` if Consul has no such metric for this command.
    pub propose_timer: Option<&'static str>,
    /// Name of the metric for the time taken to apply the command to the catalog.
    pub apply_timer: &'static str,
    /// Distinguishes the commands that share a metric name, such as the key/value commands under
    /// `consul.fsm.kvs`. May be empty.
    pub operation: &'static str,
}

pub(super) fn endpoint_metric_names(
    propose_timer: &'static str,
    apply_timer: &'static str,
    operation: &'static str,
) -> CommandMetricNames {
    CommandMetricNames { propose_timer: Some(propose_timer), apply_timer, operation }
}

pub(super) fn fsm_metric_names(
    apply_timer: &'static str,
    operation: &'static str,
) -> CommandMetricNames {
    CommandMetricNames { propose_timer: None, apply_timer, operation }
}

pub(super) fn kv_metric_names(operation: &'static str) -> CommandMetricNames {
    endpoint_metric_names("consul.kvs.apply", "consul.fsm.kvs", operation)
}
