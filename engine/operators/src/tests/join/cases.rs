//! `join`: when rows leave, edits, and the growth of work and state.

use std::ops::Range;

use super::*;

const AS_OF: TimeCondition = TimeCondition::AsOf { within_us: None };

/// A row whose id is its time.
fn row(key: i64, time: i64) -> Row {
    Row { id: time, key: Some(key), time, mark: NO_MARK }
}

fn rows(times: Range<i64>, keys: i64) -> Vec<Row> {
    times.map(|time| row(time % keys, time)).collect()
}

/// A left join in which key 1 has a match and key 2 has none.
fn half_matched() -> Subtasks {
    let mut subtasks = Subtasks::new(settings(JoinType::Left, Some(interval(5, 10))), LARGE);
    subtasks.send(Port::Main, &[row(1, 105), row(2, 100)]);
    subtasks.send(Port::Right, &[row(1, 108)]);
    assert_eq!(subtasks.take(), [[1, 105, 108].map(Some)], "pairs leave at once");
    subtasks
}

#[test]
fn a_row_without_a_match_leaves_when_the_watermark_has_passed_its_interval() {
    let mut subtasks = half_matched();
    subtasks.advance(110);
    subtasks.restart(2);
    assert_eq!((subtasks.take(), subtasks.watermark), (vec![], Watermark(100)));
    let StepStatus { rows_held, open_windows, oldest_end, .. } = subtasks.status();
    assert_eq!((rows_held, open_windows, oldest_end), (3, 1, Some(Watermark(111))));
    subtasks.advance(111);
    assert_eq!(subtasks.take(), [[Some(2), Some(100), None]]);
}

#[test]
fn rows_for_intervals_that_a_final_drain_closed_are_late() {
    let mut subtasks = half_matched();
    subtasks.close();
    subtasks.restart(3);
    subtasks.send(Port::Right, &[row(2, 110), row(1, 115), row(1, 116)]);
    assert_eq!((subtasks.take(), subtasks.late), (vec![[Some(2), Some(100), None]], 2));
}

#[test]
fn edits_apply_to_held_rows_but_not_to_expired_ones() {
    let mut subtasks = half_matched();
    subtasks.advance(111);
    assert_eq!(subtasks.take().len(), 1);
    subtasks.join = settings(JoinType::Left, Some(interval(50, 50)));
    subtasks.join.select.push(("added".into(), "text".into()));
    subtasks.join.filter = Some("other <> 141".into());
    subtasks.restart(1);
    subtasks.send(Port::Main, &[row(1, 130)]);
    assert!(subtasks.batches[0].rows()["added"].is_null(0));
    subtasks.send(Port::Right, &[row(2, 139), row(1, 140), row(1, 141)]);
    assert_eq!(subtasks.take(), [[1, 105, 140], [1, 130, 108], [1, 130, 140]].map(|pair| pair.map(Some)));

    subtasks.send(Port::Main, &[row(3, 130)]);
    subtasks.advance(140);
    subtasks.join = settings(JoinType::Left, Some(interval(1, 1)));
    subtasks.restart(1);
    subtasks.checkpoint();
    assert_eq!(subtasks.take(), [[Some(3), Some(130), None]]);
}

#[test]
fn a_hot_key_gives_its_pairs_in_parts() {
    let mut subtasks = Subtasks::new(settings(JoinType::Full, None), LARGE);
    subtasks.send(Port::Main, &rows(0..20_000, 1));
    subtasks.send(Port::Right, &rows(0..5, 1));
    subtasks.advance(i64::MAX);
    let all: Vec<Pair> = (0..100_000).map(|pair| [0, pair / 5, pair % 5].map(Some)).collect();
    assert!(subtasks.take() == all);
}

#[test]
fn a_checkpoint_has_only_the_new_flags() {
    let mut subtasks = Subtasks::new(settings(JoinType::Left, Some(interval(0, 0))), LARGE);
    subtasks.send(Port::Main, &rows(0..10_000, 100));
    let whole = subtasks.checkpoint();
    for time in 0..40 {
        subtasks.send(Port::Right, &[row(time, time)]);
        let size = subtasks.checkpoint();
        assert!(size < whole / 50, "{size} of {whole} bytes");
    }
    assert_eq!(subtasks.checkpoint(), 0);
    subtasks.restart(3);
    subtasks.close();
    assert_eq!(subtasks.take().len(), 10_000);
}

#[test]
fn state_is_flat_under_a_moving_watermark() {
    let recent = TimeCondition::AsOf { within_us: Some(100) };
    for (condition, keys) in [(interval(100, 100), i64::MAX), (recent, i64::MAX), (AS_OF, 50)] {
        let mut subtasks = Subtasks::new(settings(JoinType::Left, Some(condition)), LARGE);
        for start in (0..20_000).step_by(100) {
            // A row from the far future must not keep the others of its batch.
            let rows = [rows(start..start + 100, keys), vec![row(-start, 1 << 40)]].concat();
            subtasks.send(Port::Right, &rows);
            subtasks.send(Port::Main, &rows);
            subtasks.advance(start + 100);
            assert!(subtasks.status().rows_held < 4000, "{condition:?} at {start}: {:?}", subtasks.status());
        }
    }
}

#[test]
fn an_input_far_ahead_is_written_to_disk_only_a_few_times() {
    for (condition, keys) in [(Some(interval(0, 0)), 1), (Some(AS_OF), 1), (None, i64::MAX)] {
        let mut subtasks = Subtasks::new(settings(JoinType::Left, condition), SMALL);
        let all = rows(0..20_000, keys);
        all.chunks(500).for_each(|rows| subtasks.send(Port::Main, rows));
        let bytes = subtasks.status().bytes;
        for rows in all.chunks(500) {
            subtasks.send(Port::Right, rows);
            subtasks.advance(rows[0].time);
        }
        subtasks.advance(i64::MAX);
        assert!(
            subtasks.take()
                == all.iter().map(|row| [row.key, Some(row.id), Some(row.id)]).collect::<Vec<_>>()
        );
        let spilled = subtasks.budget.spilled_bytes();
        assert!((10 * SMALL..6 * bytes).contains(&spilled), "{condition:?}: {spilled} for {bytes} bytes");
    }
}

#[test]
fn states_of_version_1_are_read_for_ever() {
    // Both have the rows of `half_matched`.
    for (condition, part, expected) in [
        (interval(5, 10), "join-1.golden", vec![]),
        (AS_OF, "join-1-as-of.golden", vec![[Some(1), Some(105), None]]),
    ] {
        let mut subtasks = Subtasks::new(settings(JoinType::Left, Some(condition)), LARGE);
        let path = format!("{}/src/tests/join/{part}", env!("CARGO_MANIFEST_DIR"));
        (subtasks.operators, subtasks.parts) = (vec![], vec![vec![std::fs::read(path).unwrap().into()]]);
        subtasks.restart(2);
        subtasks.send(Port::Main, &[row(1, 109)]);
        subtasks.close();
        let common = vec![[1, 109, 108].map(Some), [Some(2), Some(100), None]];
        assert_eq!(subtasks.take(), [expected, common].concat());
    }
}
