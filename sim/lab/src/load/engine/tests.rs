//! All times are those of tokio's paused clock. Tests of threads wait for conditions.

use std::{
    future::{pending, ready},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::mpsc::channel,
};

use exequatur_testkit::wait::{PATIENCE, wait_until};
use tokio::time::{advance, timeout};

use super::*;

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn fail() {
    panic!("the turn has failed");
}

/// Never ends. The count of the `Arc` shows whether the future still exists.
async fn hang(_alive: Arc<()>) {
    pending::<()>().await;
}

/// Returns the seconds at which the turns of a closed loop begin, if the second turn is slow.
async fn beginnings(pacing: Pacing) -> Vec<u64> {
    let began = Instant::now();
    let mut lengths = [1, 25, 1].into_iter();
    let mut times = Vec::new();
    let turn = async || {
        times.push(began.elapsed().as_secs());
        let Some(length) = lengths.next() else { return ControlFlow::Break(times.clone()) };
        sleep(seconds(length)).await;
        ControlFlow::Continue(())
    };
    closed_loop(pacing, turn).await
}

#[tokio::test(start_paused = true)]
async fn closed_loop_waits_for_each_turn_and_does_not_catch_up() {
    assert_eq!(beginnings(Pacing::Continuous).await, [0, 1, 26, 27]);
    assert_eq!(beginnings(Pacing::Pause(seconds(10))).await, [0, 11, 46, 57]);
    assert_eq!(beginnings(Pacing::AtMostEvery(seconds(10))).await, [0, 10, 35, 45]);
}

#[tokio::test(start_paused = true)]
async fn open_loop_waits_for_no_turn_and_cancels_all_when_dropped() {
    let alive = Arc::new(());
    let turns = |_, _| [hang(Arc::clone(&alive)), hang(Arc::clone(&alive))];
    let mut load = Box::pin(open_loop(seconds(10), turns));
    timeout(seconds(35), &mut load).await.unwrap_err();
    assert_eq!(Arc::strong_count(&alive), 1 + 3 * 2);
    drop(load);
    sleep(seconds(1)).await;
    assert_eq!(Arc::strong_count(&alive), 1);
}

#[tokio::test(start_paused = true)]
async fn open_loop_that_is_late_keeps_the_due_times() {
    let began = Instant::now();
    let mut times = Vec::new();
    let mut load = Box::pin(open_loop(seconds(10), |number, due| {
        times.push((number, (due - began).as_secs(), began.elapsed().as_secs()));
        [ready(())]
    }));
    timeout(seconds(15), &mut load).await.unwrap_err();
    advance(seconds(20)).await;
    timeout(seconds(10), load).await.unwrap_err();
    assert_eq!(times, [(0, 10, 10), (1, 20, 35), (2, 30, 35), (3, 40, 40)]);
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "the turn has failed")]
async fn open_loop_resumes_a_panic_while_it_runs() {
    let load = open_loop(seconds(10), |number, _| {
        assert_eq!(number, 0, "the loop has continued");
        [async { fail() }]
    });
    load.await;
}

#[tokio::test(start_paused = true)]
async fn turns_in_progress_at_the_end_of_the_work_count() {
    let count = &Cell::new(0);
    let turns = [2, 3].map(|length| {
        async move || {
            sleep(seconds(length)).await;
            count.update(|count| count + 1);
            Ok(())
        }
    });
    let work = async {
        sleep(seconds(7)).await;
        Ok::<_, ()>("done")
    };
    assert_eq!(during(work, turns).await, Ok("done"));
    assert_eq!(count.get(), 4 + 3);
}

#[tokio::test]
async fn error_of_a_turn_or_of_the_work_ends_both() {
    assert_eq!(during(pending(), [async || Err("turn")]).await, Err::<(), _>("turn"));
    let turns = [async || pending().await];
    assert_eq!(during(ready(Err("work")), turns).await, Err::<(), _>("work"));
}

#[tokio::test(start_paused = true)]
async fn tasks_return_their_results_as_they_end() {
    let mut tasks = Tasks::default();
    for length in [2, 3, 1] {
        tasks.spawn(async move {
            sleep(seconds(length)).await;
            length
        });
    }
    assert_eq!([tasks.join_next().await, tasks.join_next().await], [Some(1), Some(2)]);
    tasks.stop();
    assert_eq!(tasks.join_next().await, None);
}

#[tokio::test]
#[should_panic(expected = "the turn has failed")]
async fn joined_task_resumes_its_panic() {
    let mut tasks = Tasks::default();
    tasks.spawn(async { fail() });
    tasks.join_next().await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "the turn has failed")]
async fn dropped_tasks_resume_only_one_panic() {
    let mut groups = [Tasks::default(), Tasks::default()];
    for tasks in &mut groups {
        tasks.spawn(async { fail() });
    }
    sleep(seconds(1)).await;
}

#[test]
fn stopped_threads_return_every_turn_including_the_last() {
    let mut threads = Threads::default();
    for name in ['a', 'b'] {
        let is_over = Arc::clone(&threads.is_over);
        let (begin, has_begun) = channel();
        let mut number = 0;
        threads.spawn(Duration::ZERO, move || {
            number += 1;
            if number == 2 {
                begin.send(()).unwrap();
                wait_until("the stop", || is_over.load(Ordering::Relaxed));
            }
            (name, number)
        });
        has_begun.recv_timeout(PATIENCE).unwrap();
    }
    threads.check();
    assert_eq!(threads.stop(), [('a', 1), ('a', 2), ('b', 1), ('b', 2)]);
}

#[test]
fn dropped_threads_have_ended() {
    let alive = Arc::new(());
    let held = Arc::clone(&alive);
    drop(Threads::start(SHORT_PAUSE, move || Arc::strong_count(&held)));
    assert_eq!(Arc::strong_count(&alive), 1);
}

#[test]
fn panic_of_a_thread_fails_check_stop_and_drop() {
    let endings: [fn(Threads); 2] = [|threads| drop(threads.stop()), drop];
    for end in endings {
        let threads = Threads::start(Duration::ZERO, fail);
        wait_until("a failed check", || {
            catch_unwind(AssertUnwindSafe(|| threads.check())).is_err()
        });
        let panic = catch_unwind(AssertUnwindSafe(|| end(threads))).unwrap_err();
        assert_eq!(panic.downcast_ref(), Some(&"the turn has failed"));
    }
}

#[test]
fn failing_test_stops_its_threads_without_waiting() {
    let (begin, has_begun) = channel();
    let (answer, is_answered) = channel();
    let threads = Threads::start(Duration::ZERO, move || {
        begin.send(()).unwrap();
        is_answered.recv_timeout(PATIENCE)
    });
    has_begun.recv_timeout(PATIENCE).unwrap();
    let test = AssertUnwindSafe(move || {
        let _threads = threads;
        fail();
    });
    catch_unwind(test).unwrap_err();
    assert!(answer.send(()).is_ok(), "the test has waited for the turn");
    assert!(has_begun.recv().is_err(), "another turn has begun");
}
