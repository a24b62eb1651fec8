//! Polls again at once if a poll wakes its own task.
//!
//! The multiplexing library does that after each frame of a lone stream. The runtime would take it for a yield, and wake
//! another thread for nothing.
//!
//! Invariants: no wake-up is lost, and a source that always wakes itself still yields.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

const POLLS_MAX: usize = 2;

const IDLE: u8 = 0;
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

pub(super) struct OwnWakes {
    signal: Arc<Signal>,
    waker: Waker,
}

#[derive(Default)]
struct Signal {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) & POLLING == 0 {
            self.task.wake();
        }
    }
}

impl OwnWakes {
    pub(super) fn new() -> Self {
        let signal = Arc::<Signal>::default();
        OwnWakes { waker: Arc::clone(&signal).into(), signal }
    }

    /// After a result, the caller must poll again before it waits.
    pub(super) fn poll<T>(&self, cx: &Context<'_>, mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        let Signal { state, task } = &*self.signal;
        task.register(cx.waker());

        for _ in 0..POLLS_MAX {
            state.swap(POLLING, Ordering::AcqRel);
            let result = poll(&mut Context::from_waker(&self.waker));
            let was_woken = state.swap(IDLE, Ordering::AcqRel) & WOKEN != 0;

            if result.is_ready() || !was_woken {
                return result;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::{Arc, Context, Ordering, OwnWakes, Poll, Wake, Waker};

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn one_own_wake_is_a_second_poll_and_all_others_reach_the_task() {
        for (own_wakes, expected) in [(0, (1, 0)), (1, (2, 0)), (9, (2, 1))] {
            let task = Arc::<Task>::default();
            let mut wakers = Vec::new();

            let _ = OwnWakes::new().poll(&Context::from_waker(&Waker::from(Arc::clone(&task))), |cx| {
                if wakers.len() < own_wakes {
                    cx.waker().wake_by_ref();
                }
                wakers.push(cx.waker().clone());
                Poll::<()>::Pending
            });
            assert_eq!((wakers.len(), task.0.swap(0, Ordering::Relaxed)), expected);

            wakers[0].wake_by_ref();
            assert_eq!(task.0.load(Ordering::Relaxed), 1);
        }
    }
}
