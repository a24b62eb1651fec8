//! The rules and the limits of the table.

use super::*;
use crate::tombstone::TombstoneRequest;
use crate::txn::{TxnError, TxnResponse};
use crate::{Command, Error};

fn id(origin: u64, number: u64, open: &[u64]) -> WriteId {
    WriteId { origin, number, open: open.to_vec(), ..WriteId::default() }
}

fn enter(state: &mut State, id: &WriteId, outcome: Option<&Outcome>) -> Result<(), Skip> {
    let admitted = state.admit_write(id);
    state.advance(Index(state.applied().0 + 1));
    admitted.map(|()| state.record_write(id.clone(), outcome))
}

fn write(state: &mut State, id: &WriteId) -> Result<(), Skip> {
    enter(state, id, Some(&Outcome::Done))
}

#[test]
fn a_repeat_gets_the_first_result_and_another_caller_gets_nothing() {
    let outcomes = [
        Outcome::Done,
        Outcome::Decided(true),
        Outcome::Decided(false),
        Outcome::Created("id".to_owned()),
        Outcome::Txn(TxnResponse::failed(vec![TxnError { op_index: 1, what: "no".to_owned() }])),
        Outcome::RolledBack(Default::default()),
        Outcome::Failed(Error::invalid("a")),
        Outcome::Failed(Error::failed("b")),
        Outcome::Failed(Error::not_found("c")),
    ];

    for outcome in outcomes {
        let mut state = State::default();
        enter(&mut state, &WriteId { note: b"note".to_vec(), ..id(1, 0, &[0]) }, Some(&outcome)).unwrap();

        let repeat = WriteId { attempt: 1, ..id(1, 0, &[0]) };
        assert_eq!(write(&mut state, &repeat), Err(Skip::Applied));
        assert_eq!(state.recall_write(&repeat), Some(Recalled { outcome, note: "note".into() }));

        let stranger = WriteId { caller: 7, ..repeat };
        assert_eq!((state.admit_write(&stranger), state.recall_write(&stranger)), (Err(Skip::Outdated), None));
    }
}

#[test]
fn a_barrier_refuses_only_earlier_attempts() {
    let mut state = State::default();
    let attempt = |attempt| WriteId { attempt, ..id(1, 0, &[0]) };
    enter(&mut state, &attempt(1), None).unwrap();

    let results = [0, 1, 2].map(|number| write(&mut state, &attempt(number)));
    assert_eq!(results, [Err(Skip::Outdated), Ok(()), Err(Skip::Applied)]);
}

#[test]
fn a_write_that_was_given_up_is_refused_after_a_later_one() {
    let mut open = OpenWrites::default();
    for number in [1, 3, 3] {
        open.close(number);
    }
    let mut state = State::default();
    write(&mut state, &id(1, 4, &open.bounds())).unwrap();

    let is_applied = [0, 2, 1, 3].map(|number| write(&mut state, &id(1, number, &[0])).is_ok());
    assert_eq!(is_applied, [true, true, false, false]);
}

#[test]
fn a_list_that_is_cut_short_or_malformed_opens_no_write_again() {
    let mut state = State::default();
    write(&mut state, &id(1, 5, &[0])).unwrap();
    write(&mut state, &id(1, 6, &[0, 5, 6])).unwrap();

    for (number, open) in (7..).zip([&[0, 1, 2][..], &[], &[0, 9], &[0, 9, 8]]) {
        write(&mut state, &id(1, number, open)).unwrap();
        assert_eq!(write(&mut state, &id(1, 5, &[0])), Err(Skip::Outdated), "{open:?}");
    }
}

#[test]
fn one_slow_write_keeps_no_other_receipt() {
    let mut state = State::default();
    let mut open = OpenWrites::default();
    for number in 1..100 {
        write(&mut state, &id(1, number, &open.bounds())).unwrap();
        open.close(number);
    }

    assert_eq!(state.receipts.rows, 2);
    assert_eq!(write(&mut state, &id(1, 0, &[0])), Ok(()));
}

#[test]
fn a_forgotten_write_is_refused_even_if_its_origin_returns() {
    let ways: [fn(&mut State); 4] = [
        |state| state.restored_at(Index(9), Level::LATEST),
        |state| {
            let reap = TombstoneRequest { op: "reap".to_owned(), reap_index: Index(1), ..Default::default() };
            state.apply(Index(2), Command::Tombstone(reap));
        },
        |state| (2..).take(ROWS_MAX / 2).for_each(|origin| write(state, &id(origin, 0, &[0])).unwrap()),
        |state| (2..).take(RECEIPTS_PER_ORIGIN_MAX).for_each(|number| write(state, &id(1, number, &[0])).unwrap()),
    ];

    for forget in ways {
        let mut state = State::default();
        write(&mut state, &id(1, 0, &[0])).unwrap();
        forget(&mut state);
        assert_eq!(write(&mut state, &id(1, 0, &[0])), Err(Skip::Outdated));

        let newer = WriteId { since: state.applied().0, ..id(1, 1, &[0]) };
        assert_eq!([newer, id(1, 0, &[0])].map(|id| write(&mut state, &id)), [Ok(()), Err(Skip::Outdated)]);
        assert!(state.receipts.rows <= ROWS_MAX);
    }
}

#[test]
fn a_restore_of_an_earlier_state_keeps_the_known_origins() {
    let mut replaced = State::default();
    write(&mut replaced, &id(1, 0, &[0])).unwrap();

    let after_restore = |archive| {
        let mut state = State::default();
        state.restored_at(Index(9), Level::LATEST);
        state.keep_receipts_of(&replaced, Index(archive));
        [id(1, 0, &[0]), id(1, 1, &[0]), id(2, 0, &[0])].map(|id| state.admit_write(&id))
    };
    assert_eq!(after_restore(1), [Err(Skip::Applied), Ok(()), Err(Skip::Outdated)]);
    assert_eq!(after_restore(2), [Err(Skip::Outdated); 3]);
}

#[test]
fn a_result_without_room_is_dropped_and_its_write_is_not_repeated() {
    let mut state = State::default();
    let mut is_kept = |origin, number, bytes| {
        let id = id(origin, number, &[0]);
        enter(&mut state, &id, Some(&Outcome::Created("x".repeat(bytes)))).unwrap();

        assert_eq!(state.admit_write(&id), Err(Skip::Applied));
        state.recall_write(&id).is_some()
    };

    assert_eq!([is_kept(0, 0, BYTES_PER_ORIGIN_MAX), is_kept(0, 1, 100)], [true, false]);
    assert_eq!((1..10).filter(|origin| is_kept(*origin, 0, BYTES_PER_ORIGIN_MAX)).count(), 7);
    assert!(is_kept(10, 0, 36));
}

#[test]
fn an_index_of_another_cluster_and_a_lower_level_admit_nothing() {
    assert_eq!(State::default().admit_write(&WriteId { since: 5, ..id(1, 0, &[0]) }), Err(Skip::Outdated));

    let mut older = State::default();
    older.restored_at(Index(1), Level::MEMBERS);
    assert_eq!(older.admit_write(&WriteId { since: 1, ..id(1, 0, &[0]) }), Err(Skip::Outdated));
    assert_eq!(older.receipts.records().count(), 0);
}
