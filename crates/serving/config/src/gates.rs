//! etcd's feature gates: their names, defaults, and the parser of `--feature-gates`.
//!
//! *Invariants.* A gate that is set by name keeps its value, regardless of `AllAlpha` and
//! `AllBeta`.
//!
//! *Contract.* `pkg/featuregate` and `server/features` of etcd v3.7.

use std::collections::BTreeMap;

use super::Config;

macro_rules! gates {
    ($($gate:ident $stage:ident $default:literal;)*) => {
        /// A feature gate of etcd 3.7.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[expect(missing_docs, reason = "named as in etcd")]
        pub enum Gate {
            $($gate,)*
        }

        impl Gate {
            /// Every feature gate.
            pub const ALL: &[Self] = &[$(Self::$gate),*];

            /// The gate's name in `--feature-gates`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$gate => stringify!($gate),)*
                }
            }

            /// The gate's maturity in etcd, `ALPHA` or `BETA`. `AllAlpha` and `AllBeta` set all
            /// gates of a stage.
            pub const fn stage(self) -> &'static str {
                match self {
                    $(Self::$gate => stringify!($stage),)*
                }
            }

            const fn is_enabled_by_default(self) -> bool {
                match self {
                    $(Self::$gate => $default,)*
                }
            }
        }
    };
}

gates! {
    AllAlpha ALPHA false;
    AllBeta BETA false;
    CompactHashCheck ALPHA false;
    FastLeaseKeepAlive BETA true;
    InitialCorruptCheck ALPHA false;
    LeaseCheckpoint ALPHA false;
    LeaseCheckpointPersist ALPHA false;
    PriorityRequest ALPHA false;
    SetMemberLocalAddr ALPHA false;
    StopGRPCServiceOnDefrag ALPHA false;
    TxnModeWriteWithSharedBuffer BETA true;
}

/// Gate settings that have no effect in Quorate: the gate, the value, and the reason.
const WITHOUT_EFFECT: [(Gate, bool, &str); 3] = [
    (Gate::StopGRPCServiceOnDefrag, true, "defragmentation does not block requests"),
    (
        Gate::PriorityRequest,
        true,
        "lease revocations have the same backlog limit as other requests",
    ),
    (Gate::TxnModeWriteWithSharedBuffer, false, "transactions never copy a read buffer"),
];

/// Parses `NAME=true,NAME=false` and adds the values to the gates that are already set.
pub(crate) fn parse(
    previous: &BTreeMap<String, bool>,
    text: &str,
) -> Result<BTreeMap<String, bool>, String> {
    let mut named = Vec::new();
    for item in text.split(',').filter(|item| !item.is_empty()) {
        let (gate, value) = match item.split_once('=') {
            Some((gate, value)) => (gate.trim(), value.trim()),
            None => return Err(format!("missing bool value for {}", item.trim())),
        };
        let on = base::go::parse_bool(value)
            .map_err(|error| format!("invalid value of {gate}={value}, err: {error}"))?;
        named.push((gate, on));
    }
    let known = |(name, on)| match Gate::ALL.iter().find(|gate| gate.name() == name) {
        Some(gate) => Ok((*gate, on)),
        None => {
            let names: Vec<_> = Gate::ALL.iter().map(|gate| gate.name()).collect();
            Err(format!("unrecognized feature gate: {name}; expected one of {}", names.join(", ")))
        }
    };
    let named: Vec<(Gate, bool)> = named.into_iter().map(known).collect::<Result<_, _>>()?;
    let mut gates = previous.clone();
    gates.extend(named.iter().map(|(gate, on)| (gate.name().to_owned(), *on)));
    for (class, on) in named {
        if !matches!(class, Gate::AllAlpha | Gate::AllBeta) {
            continue;
        }
        for gate in Gate::ALL.iter().filter(|gate| gate.stage() == class.stage()) {
            gates.entry(gate.name().to_owned()).or_insert(on);
        }
    }
    Ok(gates)
}

impl Config {
    /// Whether a feature gate is enabled, explicitly or by default.
    pub fn gate(&self, gate: Gate) -> bool {
        let named = self.feature_gates.get(gate.name());
        named.copied().unwrap_or_else(|| gate.is_enabled_by_default())
    }

    /// The explicit gate settings that have no effect in Quorate, as `NAME=value` and the reason.
    pub fn gates_without_effect(&self) -> impl Iterator<Item = (String, &'static str)> {
        WITHOUT_EFFECT.iter().filter_map(|&(gate, value, why)| {
            let asked = self.feature_gates.get(gate.name()) == Some(&value);
            asked.then(|| (format!("{}={value}", gate.name()), why))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gates(texts: &[&str]) -> Config {
        let mut config = Config::default();
        for text in texts {
            config.feature_gates = parse(&config.feature_gates, text).expect("valid");
        }
        config
    }

    #[test]
    fn all_alpha_and_all_beta_set_only_the_gates_that_are_not_named() {
        let all = gates(&["AllAlpha=true,InitialCorruptCheck=false"]);
        assert!(all.gate(Gate::CompactHashCheck) && all.gate(Gate::SetMemberLocalAddr));
        assert!(!all.gate(Gate::InitialCorruptCheck));
        assert!(all.gate(Gate::FastLeaseKeepAlive), "beta, and on by default");
        let none = gates(&["AllBeta=false"]);
        assert!(!none.gate(Gate::FastLeaseKeepAlive) && !none.gate(Gate::CompactHashCheck));
        let later = gates(&["CompactHashCheck=true", "AllAlpha=false", "LeaseCheckpoint=true"]);
        assert!(later.gate(Gate::CompactHashCheck) && later.gate(Gate::LeaseCheckpoint));
        assert!(!later.gate(Gate::InitialCorruptCheck));
    }

    #[test]
    fn the_help_and_the_error_for_an_unknown_gate_list_every_gate() {
        let names: Vec<_> = Gate::ALL.iter().map(|gate| gate.name()).collect();
        let names = names.join(", ");
        assert!(crate::flags::find("feature-gates").unwrap().help.contains(&names));
        assert_eq!(
            parse(&BTreeMap::new(), "Foo=true"),
            Err(format!("unrecognized feature gate: Foo; expected one of {names}"))
        );
    }

    #[test]
    fn a_gate_without_effect_is_reported() {
        let asked = gates(&["StopGRPCServiceOnDefrag=true,TxnModeWriteWithSharedBuffer=true"]);
        let gates: Vec<_> = asked.gates_without_effect().map(|(gate, _)| gate).collect();
        assert_eq!(gates, ["StopGRPCServiceOnDefrag=true"]);
    }
}
