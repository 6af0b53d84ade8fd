//! Logical transactions: right ones pass, what is found cannot be, and each anomaly has its name.

use std::collections::BTreeMap;

use jepsen_tests::check::{Kind, check};
use jepsen_tests::history::{Answer, Body, History, Operation, Outcome, Request, Step};
use proptest::prelude::*;
use skiff_test_support::settings::scaled;

use crate::{found, found_by};

const CHECKER: &str = "serializable transactions";
const MOMENT: u64 = 10;

type Keys = BTreeMap<String, Vec<i64>>;

/// What a transaction is to do: (key, whether it writes). Even keys are lists, odd ones registers.
type Plan = (Vec<(u8, bool)>, u64, u64, u8);

fn plans(count: std::ops::Range<usize>) -> impl Strategy<Value = Vec<Plan>> {
    let steps = prop::collection::vec((0..4u8, any::<bool>()), 1..4);
    prop::collection::vec((steps, 0..3 * MOMENT, 0..3 * MOMENT, 0..10u8), count)
}

/// Does a step; answers what it reads.
fn step(step: &Step, keys: &mut Keys) -> Option<Vec<i64>> {
    match step {
        Step::Read(key) => return Some(keys.get(key).cloned().unwrap_or_default()),
        Step::Append(key, element) => keys.entry(key.clone()).or_default().push(*element),
        Step::Write(key, value) => drop(keys.insert(key.clone(), vec![*value])),
    }
    None
}

/// Does all transactions one after the other, each at one moment of its time.
fn run(plans: &[Plan], revisions: bool) -> History {
    let (mut keys, mut value) = (Keys::new(), 0);
    let mut operations = Vec::new();
    for (i, (plan, before, after, fate)) in plans.iter().enumerate() {
        let steps: Vec<Step> = plan
            .iter()
            .map(|(key, write)| {
                value += 1;
                let name = format!("k{key}");
                match (write, key % 2) {
                    (false, _) => Step::Read(name),
                    (true, 0) => Step::Append(name, value),
                    (true, _) => Step::Write(name, value),
                }
            })
            .collect();
        let moment = (i as u64 + 1) * MOMENT;
        // Refused, unanswered and not done, unanswered and done, answered.
        let outcome = match fate {
            0 => Outcome::Failed("no leader".into()),
            1 => Outcome::Unknown("timeout".into()),
            _ => {
                let reads = steps.iter().map(|it| step(it, &mut keys)).collect();
                let revision = if revisions { i as i64 + 1 } else { 0 };
                let answer = Answer { revision, body: Body::Steps(reads) };
                if *fate == 2 { Outcome::Unknown("timeout".into()) } else { Outcome::Ok(answer) }
            }
        };
        let (start, end) = (moment.saturating_sub(*before), moment + after);
        operations.push(Operation {
            process: 0,
            client: 0,
            start,
            end,
            request: Request::Steps(steps),
            outcome,
        });
    }
    History { operations, ..History::default() }
}

/// Whether there is an order in which all answers are right, and that time allows.
fn possible(left: &mut Vec<&Operation>, keys: &Keys) -> bool {
    let Some(first_end) = left.iter().filter(|o| o.answer().is_some()).map(|o| o.end).min() else {
        return true;
    };
    for at in 0..left.len() {
        if left[at].start > first_end {
            continue;
        }
        let operation = left.remove(at);
        let Request::Steps(steps) = &operation.request else { unreachable!() };
        let mut after = keys.clone();
        let reads: Vec<_> = steps.iter().map(|it| step(it, &mut after)).collect();
        let fits = operation.answer().is_none_or(|answer| answer.body == Body::Steps(reads));
        let found = fits && possible(left, &after);
        left.insert(at, operation);
        if found {
            return true;
        }
    }
    false
}

/// A line for each transaction.
fn tell(history: &History) -> String {
    let lines = history.operations.iter().map(|operation| {
        let answer = operation.answer().map(|answer| &answer.body);
        format!("{}-{} {:?} {answer:?}\n", operation.start, operation.end, operation.request)
    });
    lines.collect()
}

/// Every read that an answer tells, of a key.
fn reads<'h>(history: &'h mut History, key: &str) -> Vec<&'h mut Vec<i64>> {
    let mut reads = Vec::new();
    for operation in &mut history.operations {
        let (Request::Steps(steps), Outcome::Ok(answer)) = (&operation.request, &mut operation.outcome)
        else {
            continue;
        };
        let Body::Steps(told) = &mut answer.body else { continue };
        let read = steps.iter().zip(told).filter(|(step, _)| matches!(step, Step::Read(read) if read == key));
        reads.extend(read.filter_map(|(_, read)| read.as_mut()));
    }
    reads
}

proptest! {
    #[test]
    fn right_transactions_pass(plans in plans(0..120), revisions: bool) {
        let verdicts = check(&run(&plans, revisions));
        prop_assert!(verdicts.iter().all(|verdict| verdict.holds()), "{verdicts:#?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_global_rejects: 100_000, ..ProptestConfig::with_cases(scaled(1_000, 20_000)) })]

    #[test]
    fn what_is_found_cannot_be(
        mut plans in plans(2..7),
        lists: bool,
        key in 0..4u8,
        picks: [prop::sample::Index; 2],
    ) {
        if lists {
            plans.iter_mut().flat_map(|plan| &mut plan.0).for_each(|(key, _)| *key &= 2);
        }
        let mut history = run(&plans, false);
        let mut reads = reads(&mut history, &format!("k{}", if lists { key & 2 } else { key }));
        prop_assume!(reads.len() > 1);
        let (one, other) = (picks[0].index(reads.len()), picks[1].index(reads.len()));
        *reads[one] = reads[other].clone();
        let found = found_by(CHECKER, &history);
        let done = |operation: &&Operation| !matches!(operation.outcome, Outcome::Failed(_));
        let mut left: Vec<_> = history.operations.iter().filter(done).collect();
        let possible = possible(&mut left, &Keys::new());
        let told = || tell(&history);
        prop_assert!(found.is_empty() || !possible, "{found:?} in\n{}", told());
        // Lists tell their own order, so of them nothing may be missed.
        if lists {
            prop_assert!(possible || !found.is_empty(), "nothing in\n{}", told());
        }
    }
}

/// A transaction of steps like "r x 1 2", "a x 3" and "w y 4" with commas between them, from
/// `start` on for 10, or for ever.
fn transaction(text: &str, start: u64, end: u64) -> Operation {
    let (mut steps, mut reads) = (Vec::new(), Vec::new());
    for part in text.split(", ") {
        let mut words = part.split(' ');
        let (what, key) = (words.next().unwrap(), words.next().unwrap().to_owned());
        let numbers: Vec<i64> = words.map(|word| word.parse().unwrap()).collect();
        reads.push((what == "r").then(|| numbers.clone()));
        steps.push(match what {
            "r" => Step::Read(key),
            "a" => Step::Append(key, numbers[0]),
            _ => Step::Write(key, numbers[0]),
        });
    }
    let outcome = Outcome::Ok(Answer { revision: 0, body: Body::Steps(reads) });
    Operation { process: 0, client: 0, start, end, request: Request::Steps(steps), outcome }
}

/// All at one time.
fn together(texts: &[&str]) -> History {
    let operations = texts.iter().map(|text| transaction(text, 0, 10)).collect();
    History { operations, ..History::default() }
}

/// One after the other.
fn in_turn(texts: &[&str]) -> History {
    let operations =
        texts.iter().zip((0..).step_by(20)).map(|(text, start)| transaction(text, start, start + 10));
    History { operations: operations.collect(), ..History::default() }
}

#[test]
fn each_anomaly_has_its_name() {
    let cases = [
        (Kind::DirtyWrite, together(&["a x 1, a y 1", "a x 2, a y 2", "r x 1 2, r y 2 1"])),
        (Kind::DirtyWriteRealtime, in_turn(&["a x 1", "a x 2", "r x 2 1"])),
        (Kind::CircularFlow, together(&["a x 1, r y 1", "a y 1, r x 1"])),
        (Kind::CircularFlowRealtime, in_turn(&["r x 1", "a x 1"])),
        (Kind::ReadSkew, together(&["a x 1, a y 1", "r x 1, r y", "r y 1"])),
        (Kind::ReadSkewRealtime, in_turn(&["a x 1", "r x", "r x 1"])),
        (Kind::WriteSkew, together(&["r x, a y 1", "r y, a x 1", "r x 1, r y 1"])),
        (Kind::WriteSkewRealtime, {
            // The reader of x missed its append, whose reader missed that of y, which was over
            // before the first began.
            let times = [("a y 1", 0, 10), ("r x", 20, 30), ("a x 1", 5, 40), ("r x 1, r y", 5, 40)];
            let operations = times.map(|(text, start, end)| transaction(text, start, end)).into();
            History { operations, ..History::default() }
        }),
        (Kind::IntermediateRead, together(&["a x 1, a x 2", "r x 1", "r x 1 2"])),
        (Kind::Internal, together(&["a x 1, r x"])),
        (Kind::Internal, together(&["w x 1, r x 2", "w x 2"])),
        (Kind::Phantom, together(&["a x 1", "r x 1 2"])),
        (Kind::IncompatibleOrder, together(&["a x 1", "a x 2", "r x 1", "r x 2 1"])),
        (Kind::DuplicateElement, together(&["a x 1", "r x 1 1"])),
        (Kind::LostUpdate, together(&["w x 1", "r x 1, w x 2", "r x 1, w x 3"])),
        (Kind::CircularFlow, together(&["w x 1, r y 2", "w y 2, r x 1"])),
        (Kind::ReadSkew, together(&["r x, w x 1, w y 1", "r x, r y 1"])),
    ];
    for (kind, history) in cases {
        let found = found(&history);
        assert!(found.contains(&kind), "{kind} is not among {found:?} of\n{}", tell(&history));
    }
    let mut history = together(&["a x 1", "r x 1"]);
    history.operations[0].outcome = Outcome::Failed("no leader".into());
    assert_eq!(found(&history), [Kind::AbortedRead].into());
}

#[test]
fn a_circle_is_told_by_the_transactions_in_it_alone() {
    let mut texts: Vec<String> = (1..50).map(|i| format!("a z {i}")).collect();
    let skew = ["a x 1, a y 1", "r x 1, r y", "r y 1"];
    texts.extend(skew.map(str::to_owned));
    let texts: Vec<&str> = texts.iter().map(|text| &text[..]).collect();
    let verdicts = check(&together(&texts));
    let anomaly = &verdicts[0].anomalies[0];
    let mut shown = anomaly.operations.clone();
    shown.sort_unstable();
    assert_eq!((anomaly.kind, shown), (Kind::ReadSkew, vec![49, 50]));
}
