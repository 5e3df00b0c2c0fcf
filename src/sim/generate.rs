//! Seed → a script of faults.

use std::time::Duration;

use fastrand::Rng;

use crate::sim::script::{Action, Change, Name, Script, Step};

/// The script that a seed stands for.
pub(super) fn generate(seed: u64) -> Script {
    let mut rng = Rng::with_seed(seed);
    let servers = *rng.choice(&[1, 2, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5]).unwrap();
    let clients = rng.u8(2..=6);
    let script = Script {
        servers,
        clients,
        kinds: Vec::new(),
        agents: 0,
        seed,
        is_forgetful: false,
        has_updates: false,
        steps: Vec::new(),
    };
    // Without a majority of its disks, a cluster is lost: either voters lose their disks, or there are fewer voters.
    let wipes = if rng.bool() { (servers - 1) / 2 } else { 0 };
    let keeps_disks = wipes == 0;
    let mut draft = ScriptDraft { rng, at: Duration::ZERO, wipes, keeps_disks, script };
    let weights: u32 = FAULTS.iter().map(|(weight, _)| *weight).sum();
    for _ in 0..draft.rng.u8(2..=STEPS_MAX) {
        let pause_max = draft.rng.u64(0..=PAUSE_MS_MAX);
        let pause = draft.rng.u64(0..=pause_max);
        draft.at += Duration::from_millis(pause);
        let mut chosen = draft.rng.u32(0..weights);
        for (weight, add) in FAULTS {
            if chosen < *weight {
                add(&mut draft);
                break;
            }
            chosen -= weight;
        }
    }
    // From chances of their own, so that what happens to the servers does not depend on the agents.
    let mut rng = Rng::with_seed(!seed);
    if rng.u8(0..3) == 0 {
        add_agents(&mut draft.script, &mut rng);
    }
    draft.script.is_forgetful = rng.u8(0..4) == 0;
    draft.script.has_updates = rng.u8(0..3) == 0;
    if rng.u8(0..8) == 0 {
        block_udp(&mut draft.script, &mut rng);
    }
    draft.script
}

/// Blocks UDP to all machines or to one, at the start or before a random step.
fn block_udp(script: &mut Script, rng: &mut Rng) {
    let mut names: Vec<Name> = (1..=script.servers).map(Name::Number).collect();
    names.extend((1..=script.agents).map(Name::Agent));
    if rng.bool() {
        names = rng.choice(names).into_iter().collect();
    }
    let index = rng.usize(..=script.steps.len());
    let at = script.steps[..index].last().map_or(Duration::ZERO, |step| step.at);
    script.steps.insert(index, Step { at, action: Action::Change(Change::BlockUdp, names) });
}

/// Has a script run some agents, which are on any side of its splits, and have faults of their own.
fn add_agents(script: &mut Script, rng: &mut Rng) {
    script.agents = rng.u8(1..=3);
    for step in &mut script.steps {
        let Action::Split(groups) = &mut step.action else { continue };
        for number in 1..=script.agents {
            if let Some(group) = rng.choice(groups.iter_mut()) {
                group.push(Name::Agent(number));
            }
        }
    }
    let end = script.steps.last().map_or(Duration::ZERO, |last| last.at) + AGENTS_LAST;
    for _ in 0..rng.u8(0..=AGENT_FAULTS_MAX) {
        let name = Name::Agent(rng.u8(1..=script.agents));
        let mut at = Duration::from_millis(rng.u64(0..u64::try_from(end.as_millis()).unwrap()));
        let mut time = |ms_max| Duration::from_millis(rng.u64(1..=ms_max));
        let pause = Change::Pause(time(3_000));
        let down = time(1_000);
        let changes = match rng.u8(0..7) {
            0 => vec![Change::Kill, Change::Start],
            1 | 2 => vec![Change::Stop, Change::Start],
            3 => vec![pause],
            4 => vec![Change::Mute],
            5 => vec![Change::Move],
            _ => vec![Change::Deafen],
        };
        for change in changes {
            script.steps.push(Step { at, action: Action::Change(change, vec![name]) });
            at += down;
        }
    }
    script.steps.sort_by_key(|step| step.at);
}

struct ScriptDraft {
    rng: Rng,
    /// When the next step is.
    at: Duration,
    /// How many disks may still be lost.
    wipes: u8,
    /// Whether no server loses its disk. Then servers may lose their votes.
    keeps_disks: bool,
    script: Script,
}

/// Adds steps to a draft.
type Add = fn(&mut ScriptDraft);

/// What can happen, and how often it does.
const FAULTS: &[(u32, Add)] = &[
    (10, |draft| draft.change(Change::Kill)),
    (10, |draft| draft.add(Action::Change(Change::Start, vec![Name::All]))),
    (6, ScriptDraft::restart),
    (3, |draft| draft.add(Action::Change(Change::Kill, vec![Name::All]))),
    (4, |draft| draft.change(Change::Move)),
    (2, |draft| draft.add(Action::Change(Change::Move, vec![Name::All]))),
    (8, ScriptDraft::isolate),
    (6, ScriptDraft::halve),
    (3, ScriptDraft::bridge),
    (2, ScriptDraft::ring),
    (3, |draft| draft.change(Change::Mute)),
    (3, |draft| draft.change(Change::Deafen)),
    (10, |draft| draft.add(Action::Heal)),
    (3, |draft| {
        let time = draft.time(OFF_MS_MAX);
        draft.add(Action::Off(time));
    }),
    (4, |draft| {
        let time = draft.time(200);
        draft.add(Action::Delay(time));
    }),
    (6, |draft| {
        let time = draft.time(400);
        draft.change(Change::Slow(time));
    }),
    (2, |draft| draft.change(Change::Fail)),
    (6, |draft| {
        let time = draft.time(2_000);
        draft.change(Change::Pause(time));
    }),
    (1, |draft| {
        let time = draft.time(100_000);
        draft.change(Change::Clock(time));
    }),
    (5, |draft| draft.change(Change::Lead)),
    (3, ScriptDraft::replace),
    (4, ScriptDraft::grow),
    (2, |draft| draft.remove_vote(Change::Remove)),
    (2, |draft| draft.remove_vote(Change::Demote)),
    (2, |draft| draft.change(Change::Promote)),
];

impl ScriptDraft {
    fn add(&mut self, action: Action) {
        self.script.steps.push(Step { at: self.at, action });
    }

    fn change(&mut self, change: Change) {
        let name = self.name();
        self.add(Action::Change(change, vec![name]));
    }

    fn name(&mut self) -> Name {
        if self.rng.u8(0..3) == 0 {
            return Name::Leader;
        }
        Name::Number(self.rng.u8(1..=self.script.servers))
    }

    /// Has the next step come later.
    fn wait(&mut self, ms_max: u64) {
        let time = self.time(ms_max);
        self.at += time;
    }

    fn time(&mut self, ms_max: u64) -> Duration {
        Duration::from_millis(self.rng.u64(1..=ms_max))
    }

    /// All servers, in any order.
    fn shuffled(&mut self) -> Vec<Name> {
        let mut names: Vec<Name> = (1..=self.script.servers).map(Name::Number).collect();
        self.rng.shuffle(&mut names);
        names
    }

    /// Kills a server, and starts it again soon.
    fn restart(&mut self) {
        let name = Name::Number(self.rng.u8(1..=self.script.servers));
        self.add(Action::Change(Change::Kill, vec![name]));
        self.wait(50);
        self.add(Action::Change(Change::Start, vec![name]));
    }

    fn split(&mut self, mut groups: Vec<Vec<Name>>) {
        groups.retain(|names| !names.is_empty());
        self.add(Action::Split(groups));
    }

    fn isolate(&mut self) {
        let name = self.name();
        let others = self.others(name);
        self.split(vec![vec![name], others]);
    }

    /// All servers but one.
    fn others(&self, name: Name) -> Vec<Name> {
        let name_of = |number| {
            if name == Name::Leader { Name::Follower(number) } else { Name::Number(number) }
        };
        let numbers = (1..=self.script.servers).map(name_of);
        numbers
            .filter(|other| *other != name && *other != Name::Follower(self.script.servers))
            .collect()
    }

    fn halve(&mut self) {
        let mut names = self.shuffled();
        let rest = names.split_off(self.rng.usize(0..=names.len()));
        self.split(vec![names, rest]);
    }

    /// Two halves that share one server.
    fn bridge(&mut self) {
        let mut names = self.shuffled();
        let mut rest = names.split_off(names.len() / 2);
        rest.extend(names.first().copied());
        self.split(vec![names, rest]);
    }

    /// Each server reaches the one before it and the one after it.
    fn ring(&mut self) {
        let names = self.shuffled();
        let next = names.iter().cycle().skip(1);
        let groups = names.iter().zip(next).map(|(name, next)| vec![*name, *next]).collect();
        self.split(groups);
    }

    /// A server loses its disk, and comes back as a new one.
    fn replace(&mut self) {
        if self.wipes == 0 {
            return;
        }
        self.wipes -= 1;
        let name = Name::Number(self.rng.u8(1..=self.script.servers));
        for change in [Change::Kill, Change::Wipe, Change::Start, Change::Add, Change::Promote] {
            self.add(Action::Change(change, vec![name]));
            self.wait(600);
        }
    }

    /// A server votes no more.
    fn remove_vote(&mut self, change: Change) {
        if self.keeps_disks {
            self.change(change);
        }
    }

    /// A new server joins.
    fn grow(&mut self) {
        let name = Name::Number(self.rng.u8(6..=7));
        for change in [Change::Start, Change::Add, Change::Promote] {
            self.add(Action::Change(change, vec![name]));
            self.wait(600);
        }
    }
}

/// How many things happen at most to the servers in a run.
const STEPS_MAX: u8 = 12;

/// How long all links are off at most, in milliseconds.
const OFF_MS_MAX: u64 = 20_000;

/// The longest time between two of them, in milliseconds.
const PAUSE_MS_MAX: u64 = 1_500;

/// How long agents may have faults after the last of the servers.
const AGENTS_LAST: Duration = Duration::from_secs(1);

/// How often agents have faults of their own.
const AGENT_FAULTS_MAX: u8 = 4;
