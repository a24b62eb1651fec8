//! Loads a snapshot at start, with several threads.
//!
//! The calling thread reads the file and fills the tables. The others decode records, which is most of the work.
//!
//! Invariants: records are restored in the order of the file; only a few batches are in memory at a time.

use std::collections::VecDeque;
use std::io::Read;
use std::sync::mpsc;
use std::thread;

use replica::codec::{self, Error};
use state::snapshot::Restore;
use state::{Index, Limits, State};
use wire::state_bin;

/// More decoders would wait for the calling thread.
const DECODERS: usize = 2;
const BATCHES_MAX: usize = 4 * DECODERS;

pub(crate) fn state(input: impl Read, limits: Limits) -> Result<State, Error> {
    let mut reader = state_bin::Reader::new(input)?;
    let mut restore = Restore::new(limits, Index(reader.header().last_index));
    thread::scope(|scope| {
        let decoders = [(); DECODERS].map(|()| {
            let ((batches, inbox), (outbox, records)) = (mpsc::channel(), mpsc::channel());
            scope.spawn(move || inbox.iter().all(|batch| outbox.send(codec::read_records(&batch)).is_ok()));
            (batches, records)
        });
        let (mut turns, mut pending) = (decoders.iter().cycle(), VecDeque::new());
        loop {
            while pending.len() < BATCHES_MAX
                && let (Some(batch), Some((batches, records))) = (reader.next_batch()?, turns.next())
            {
                batches.send(batch).expect("decoders run until their channel closes");
                pending.push_back(records);
            }
            let Some(oldest) = pending.pop_front() else { return Ok(restore.finish()) };
            for record in oldest.recv().expect("decoders answer each batch")? {
                restore.add(record);
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use state::Command;
    use state::kv::{Entry, KvsRequest, Octets, Op};

    use super::{Index, Limits, State, codec, state as load};

    #[test]
    fn many_batches_give_the_same_state_or_an_error() {
        let mut state = State::default();
        for number in 1..=5000 {
            let (key, value) = (number.to_string().into(), Octets::copied(&[7; 1000]));
            let dir_ent = Entry { key, value, flags: number, ..Entry::default() };
            state.apply(Index(number), Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() }));
        }
        let mut bytes = Vec::new();
        codec::write_snapshot(&state, &mut bytes).unwrap();
        assert!(load(&bytes[..], Limits::default()).unwrap().records().eq(state.records()));

        let error = |bytes: &[u8]| load(bytes, Limits::default()).map(drop).unwrap_err().to_string();
        assert_eq!(error(&bytes[..bytes.len() - 1]), "EOF");
        bytes.extend([99, 0xc0]);
        assert_eq!(error(&bytes), "unknown message type 99");
    }
}
