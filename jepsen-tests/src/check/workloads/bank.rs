//! Money moves between accounts: every reader sees all of it.

use super::items;
use crate::check::calls::Call;
use crate::check::{Kind, Verdict};
use crate::history::{Action, History};

/// The most transfers told of between a good read and a bad one.
const TOLD: usize = 6;

/// Judges the reads of all accounts below `prefix`, old ones too: they are of one moment as well.
pub(super) fn check(history: &History, prefix: &str, total: i64) -> Verdict {
    let mut verdict = Verdict::new("bank");
    let mut reads: Vec<_> = items::reads(history, prefix).collect();
    reads.sort_by_key(|(call, _)| (call.revision, call.operation.start));
    let mut good: Option<Call<'_>> = None;
    for (call, kvs) in reads {
        let accounts = kvs.iter().filter(|kv| kv.key.starts_with(prefix));
        let balances: Result<Vec<i64>, _> = accounts.map(|kv| kv.value.parse::<i64>()).collect();
        let Ok(balances) = balances else {
            verdict.add(Kind::Phantom, [call.index], || "an account balance is not a number".into());
            continue;
        };
        if balances.is_empty() && good.is_none() {
            continue;
        }
        verdict.judged += 1;
        // In a wider type: balances come from the store that is on trial.
        let sum: i128 = balances.iter().map(|balance| i128::from(*balance)).sum();
        if sum == i128::from(total) {
            good = Some(call);
            continue;
        }
        let between = || transfers(history, prefix, good.as_ref(), &call);
        let shown: Vec<usize> =
            good.iter().map(|call| call.index).chain(between()).chain([call.index]).collect();
        verdict.add(Kind::WrongTotal, shown, || {
            format!("the balances sum to {sum}, expected {total}: {balances:?}")
        });
    }
    verdict
}

/// Writes between a good read and a bad one.
fn transfers(history: &History, prefix: &str, good: Option<&Call<'_>>, bad: &Call<'_>) -> Vec<usize> {
    let since = good.map_or(0, |call| call.revision);
    let moves = |call: &Call<'_>| {
        let put = |action: &Action| matches!(action, Action::Put(put) if put.key.starts_with(prefix));
        call.actions.iter().any(put)
    };
    let calls = Call::all(history).filter(|call| call.revision > since && call.revision <= bad.revision);
    let mut moves: Vec<_> = calls.filter(moves).map(|call| (call.revision, call.index)).collect();
    moves.sort_unstable();
    moves.into_iter().rev().take(TOLD).rev().map(|(_, index)| index).collect()
}
