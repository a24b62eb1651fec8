//! Writes keys while a test causes faults, and checks that no acknowledged write is lost.

use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use conformance::{Agent, Value, cleanup};

use crate::harness::{Home, wait_until};

const WRITES_PER_STEP: usize = 10;

/// Each agent gets a writer. `faults` calls its argument after each step, which waits until each has made some writes.
pub(crate) fn assert_no_write_is_lost(agents: &[&Agent], faults: impl FnOnce(&dyn Fn())) {
    let stop = AtomicBool::new(false);
    let counts: Vec<_> = agents.iter().map(|_| AtomicUsize::new(0)).collect();

    let write_on = &|writer: usize| {
        let mut written = Vec::new();
        for key in (0..).map(|at| format!("load/{writer}/{at}")).take_while(|_| !stop.load(Relaxed)) {
            if agents[writer].put(format!("/v1/kv/{key}"), "v").send().text() == "true" {
                written.push(key);
                counts[writer].fetch_add(1, Relaxed);
            }
        }
        written
    };
    let await_writes = || {
        counts.iter().for_each(|count| count.store(0, Relaxed));
        wait_until("each writer goes on", || counts.iter().all(|count| count.load(Relaxed) >= WRITES_PER_STEP));
    };

    let written: Vec<String> = std::thread::scope(|scope| {
        let writers: Vec<_> = (0..agents.len()).map(|writer| scope.spawn(move || write_on(writer))).collect();
        let stopping = cleanup(|| stop.store(true, Relaxed));

        await_writes();
        faults(&await_writes);

        drop(stopping);
        writers.into_iter().flat_map(|writer| writer.join().expect("each request is answered")).collect()
    });

    let kept = agents[0].get("/v1/kv/load?keys").json();
    let kept: HashSet<&str> = kept.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let lost: Vec<_> = written.iter().filter(|key| !kept.contains(key.as_str())).collect();
    assert!(lost.is_empty(), "of {} writes these are lost: {lost:?}", written.len());
}

#[test]
#[should_panic(expected = r#"these are lost: ["load/0/3"]"#)]
fn a_lost_write_is_found() {
    let agent = Home::dev().start();
    assert_no_write_is_lost(&[&agent], |_| drop(agent.delete("/v1/kv/load/0/3").status(200)));
}
