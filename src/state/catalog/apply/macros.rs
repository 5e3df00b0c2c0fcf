//! The list of Commands in `apply/mod.rs` → the enum, and all that differs between its variants.

macro_rules! commands {
    (|$it:ident| $(
        $(#[$doc:meta])*
        $name:ident($payload:ty) {
            handler: $module:ident::$handler:ident($argument:expr),
            metrics: $metrics:expr,
            description: $description:expr,
        }
    )+) => {
        /// A change to the catalog, as it is replicated; [`crate::catalog::command`] has the rules of its encoding.
        #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(tag = "op", rename_all = "snake_case")]
        pub enum Command {
            $($(#[$doc])* $name($payload),)+
            /// A command of a newer version. The state machine stops before it.
            #[serde(other)]
            Unknown,
        }

        #[allow(unused_variables, reason = "most metrics and texts do not depend on the payload")]
        impl Command {
            fn execute(&self, catalog: &mut Catalog, revision: Revision, changes: &mut Changes) -> Reply {
                match self {
                    $(Self::$name($it) => $module::$handler(catalog, revision, $argument, changes),)+
                    Self::Unknown => Reply::Done(revision),
                }
            }

            /// The names under which its times are measured, if they are.
            #[must_use]
            pub fn metrics(&self) -> Option<CommandMetricNames> {
                match self {
                    $(Self::$name($it) => $metrics.into(),)+
                    Self::Unknown => None,
                }
            }

            /// Says what it does, without its values, which may be secret.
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

/// The metrics of one kind of command.
#[derive(Clone, Copy)]
pub struct CommandMetricNames {
    /// The time until a command is agreed on and applied. Only what Consul has an endpoint for has such a name.
    pub propose_timer: Option<&'static str>,
    /// The time in which the catalog takes it.
    pub apply_timer: &'static str,
    /// The operation, where one name stands for several.
    pub operation: &'static str,
}

pub(super) fn endpoint_metrics(
    propose_timer: &'static str,
    apply_timer: &'static str,
    operation: &'static str,
) -> CommandMetricNames {
    CommandMetricNames { propose_timer: Some(propose_timer), apply_timer, operation }
}

pub(super) fn fsm_metrics(
    apply_timer: &'static str,
    operation: &'static str,
) -> CommandMetricNames {
    CommandMetricNames { propose_timer: None, apply_timer, operation }
}

pub(super) fn kv_metrics(operation: &'static str) -> CommandMetricNames {
    endpoint_metrics("consul.kvs.apply", "consul.fsm.kvs", operation)
}
