//! Linearizability by search, against every order there is.

use jepsen_tests::check::{Kind, check};
use jepsen_tests::history::{
    Action, Answer, Body, Compare, Done, Expectation, History, KeyValue, Operation, Outcome, Put, Range,
    Relation, Request, Target, Txn,
};
use proptest::prelude::*;
use skiff_test_support::settings::scaled;

use crate::{found_by, model};

const CHECKER: &str = "linearizable by search";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Sort {
    Put(u8),
    Get(u8),
    Swap(u8, u8, bool),
}

/// A call on one register, right or wrong.
#[derive(Clone, Debug)]
struct Call {
    sort: Sort,
    start: u64,
    end: u64,
    unknown: bool,
}

fn call() -> impl Strategy<Value = Call> {
    let value = || 0..3u8;
    let sort = prop_oneof![
        value().prop_map(Sort::Put),
        value().prop_map(Sort::Get),
        (value(), value(), any::<bool>()).prop_map(|(old, new, done)| Sort::Swap(old, new, done)),
    ];
    (sort, 0..12u64, 0..6u64, prop::bool::weighted(0.2)).prop_map(|(sort, start, long, unknown)| Call {
        sort,
        start,
        end: start + long,
        unknown,
    })
}

/// Tries every order; value 0 is that nothing is there.
fn possible(left: &mut Vec<Call>, state: u8) -> bool {
    if left.iter().all(|call| call.unknown) {
        return true;
    }
    let first_end = left.iter().filter(|call| !call.unknown).map(|call| call.end).min().unwrap();
    for at in 0..left.len() {
        if left[at].start > first_end {
            continue;
        }
        let call = left.remove(at);
        let after = match call.sort {
            Sort::Put(value) => Some(value + 1),
            Sort::Get(value) => (call.unknown || state == value).then_some(state),
            Sort::Swap(old, new, done) => {
                let holds = state == old + 1;
                (call.unknown || holds == done).then_some(if holds { new + 1 } else { state })
            }
        };
        let found = after.is_some_and(|after| possible(left, after));
        left.insert(at, call);
        if found {
            return true;
        }
    }
    false
}

fn operation(call: &Call) -> Operation {
    let put = |value: u8| Action::Put(Put { key: "k".into(), value: value.to_string(), ..Put::default() });
    let (request, body) = match call.sort {
        Sort::Put(value) => (Request::Kv(put(value)), Body::Kv(Done::Put(None))),
        Sort::Get(value) => {
            let held = value.checked_sub(1).map(|value| value.to_string());
            let kvs: Vec<_> = held
                .into_iter()
                .map(|value| KeyValue { key: "k".into(), value, ..KeyValue::default() })
                .collect();
            let count = kvs.len() as i64;
            let range = Range { key: "k".into(), ..Range::default() };
            (Request::Kv(Action::Range(range)), Body::Kv(Done::Range { kvs, count }))
        }
        Sort::Swap(old, new, succeeded) => {
            let target = Target::Value(old.to_string());
            let compares = vec![Compare { key: "k".into(), relation: Relation::Equal, target }];
            let done = if succeeded { vec![Done::Put(None)] } else { Vec::new() };
            let txn = Txn { compares, success: vec![put(new)], failure: Vec::new() };
            (Request::Txn(txn), Body::Txn { succeeded, done })
        }
    };
    let outcome = match call.unknown {
        true => Outcome::Unknown("timeout".into()),
        false => Outcome::Ok(Answer { revision: 0, body }),
    };
    Operation { process: 0, client: 0, start: call.start, end: call.end, request, outcome }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(scaled(1_000, 5_000)))]

    #[test]
    fn it_says_what_trying_every_order_says(mut calls in prop::collection::vec(call(), 0..7)) {
        let history = History { operations: calls.iter().map(operation).collect(), ..History::default() };
        let right = found_by(CHECKER, &history).is_empty();
        prop_assert_eq!(right, possible(&mut calls, 0));
    }
}

proptest! {
    #[test]
    fn right_histories_pass_without_revisions(intents in prop::collection::vec(model::on_registers(), 0..300)) {
        let (mut history, _) = model::run(&intents);
        history.run.expect = vec![Expectation::Register { prefix: "k".into() }];
        let verdicts = check(&history);
        let search = verdicts.iter().find(|verdict| verdict.checker == CHECKER);
        prop_assert!(search.is_none_or(|search| search.holds()), "{:#?}", verdicts);
        let refused = history.operations.iter().filter(|o| matches!(o.outcome, Outcome::Failed(_))).count();
        // Long histories are judged too, not given up.
        if history.operations.len() > refused + 50 {
            prop_assert!(search.is_some_and(|search| search.judged > 30 && search.notes.is_empty()), "{:#?}", search);
        }
    }
}

#[test]
fn what_cannot_be_is_told_with_the_calls_that_matter() {
    let call = |sort, start| operation(&Call { sort, start, end: start + 1, unknown: false });
    let mut operations: Vec<Operation> =
        (0..100).map(|i| call(Sort::Put(i % 3), u64::from(i) * 10)).collect();
    operations.push(call(Sort::Get(3), 2000));
    operations.push(call(Sort::Put(1), 3000));
    let verdict = check(&History { operations, ..History::default() })
        .into_iter()
        .find(|verdict| verdict.checker == CHECKER)
        .unwrap();
    assert_eq!(verdict.anomalies[0].kind, Kind::NotLinearizable);
    // The last put left 0 (99 % 3); 2 was read.
    assert_eq!(verdict.anomalies[0].operations, [99, 100]);
}
