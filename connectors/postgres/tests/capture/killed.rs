//! SIGKILL during the copy and after it, while two sessions write to the table. `MILLPOND_KILLS` sets the number of kills.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use millpond::postgres::{Change, ChangeKind};
use millpond::prelude::*;
use millpond_chaos::{Dice, LIMIT, Lineage, Point, Result, World, kill_at};

use crate::several;
use crate::support::{Errors, Order, Shop, open, paced, until};

const RECEIVER: [&str; 3] = ["block-appended", "block-synced", "source-acknowledged"];
const ENGINE: [&str; 6] =
    ["plan-synced", "state-applied", "before-commit", "after-commit", "state-frozen", "manifest-renamed"];

/// Ids are scattered and never used twice, and each update adds one to the version. One note in ten is stored out of line.
const WRITER: &str = "CREATE SEQUENCE ids; CREATE TABLE stop ();
    CREATE FUNCTION new_id() RETURNS bigint RETURN nextval('ids') * 618033 % 1000003;
    CREATE FUNCTION new_note() RETURNS text RETURN repeat(md5(random()::text), CASE WHEN random() < 0.1 THEN 70 ELSE 1 END);
    CREATE FUNCTION some_ids(count int) RETURNS bigint[] RETURN array(
        SELECT id FROM orders WHERE id >= (SELECT (random() * 1000003)::bigint) ORDER BY id LIMIT count FOR UPDATE SKIP LOCKED);
    CREATE PROCEDURE write(seed float8) LANGUAGE plpgsql AS $$
    DECLARE ids bigint[];
    BEGIN
        PERFORM setseed(seed);
        WHILE NOT EXISTS (SELECT FROM stop) LOOP
            ids := some_ids(6);
            UPDATE orders SET version = version + 1 WHERE id = ANY (ids);
            UPDATE orders SET version = version + 1, note = new_note() WHERE id = ids[1];
            UPDATE orders SET id = new_id() WHERE id = ids[2];
            DELETE FROM orders WHERE id = ids[3];
            INSERT INTO orders VALUES (new_id(), 0, new_note());
            PERFORM pg_sleep(random() * 0.3);
            COMMIT;
        END LOOP;
    END $$";

/// Not a test: the program of the processes that the tests start and kill.
#[test]
#[ignore = "the program of a process that other tests start"]
fn victim() {
    let [Ok(place), Ok(connection), Ok(rows)] =
        ["VICTIM_PLACE", "VICTIM_CONNECTION", "VICTIM_RANGE_ROWS"].map(env::var)
    else {
        return;
    };
    millpond::failpoints::arm_from_env().unwrap();
    let (place, rows) = (Path::new(&place), rows.parse().unwrap());
    let context = if env::var_os("VICTIM_TWINS").is_some() {
        let source = PostgresSource::tables(connection, ["twins", "orders"]);
        several::open(place, source.copy_range_rows(rows), Errors::default(), true)
    } else {
        open(place, PostgresSource::table(connection, "orders").copy_range_rows(rows), Errors::default())
    };
    context.run_until_signal_with(|_| eprintln!("ready")).unwrap();
}

fn lineage(shop: &Shop) -> Lineage {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "killed::victim", "--nocapture"]).env("VICTIM_PLACE", shop.place.path());
    command.env("VICTIM_CONNECTION", shop.connection()).env("VICTIM_RANGE_ROWS", "5");
    Lineage::new(command, "shop", shop.place.path().join("pond"))
}

impl Shop {
    fn has_output(&self, text: &str) -> bool {
        let mut grep = Command::new("grep");
        grep.args(["-rqsF", "--exclude-dir=_millpond", text]).arg(self.place.path().join("changes"));
        grep.status().unwrap().success()
    }

    /// Lets a last process read up to a last row, and judges.
    fn finish(&mut self, mut lineage: Lineage) {
        self.sql("INSERT INTO orders VALUES (-1, 0, 'the last row')");
        lineage.finish(self).unwrap();
    }
}

impl World for Shop {
    /// The writers run on their own.
    fn feed(&mut self) -> Result<()> {
        Ok(())
    }

    /// `judge` follows the whole history of each row.
    fn look(&mut self) -> Result<()> {
        Ok(())
    }

    fn is_complete(&mut self) -> Result<bool> {
        Ok(paced(self.has_output("the last row")))
    }

    fn judge(&mut self) -> Result<()> {
        let table = self.select();
        assert!(self.state() == table, "the keyed state differs from select *");
        assert!(self.folded() == table, "the differences do not add up to select *");
        let (mut first, mut updates, mut deleted) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        let (mut batch_of, mut events) = (BTreeMap::new(), Vec::new());
        for (batch, changes) in self.batches::<Change<Order>>("changes").into_iter().enumerate() {
            for change in changes {
                assert_eq!(*batch_of.entry(change.lsn).or_insert(batch), batch, "a transaction is divided");
                let Some(id) = change.key.get::<i64>("id")? else {
                    events.push(change.kind);
                    continue;
                };
                let is_new = match &change.kind {
                    ChangeKind::Copied(row) | ChangeKind::Insert(row) => first.insert(id, row.version).is_none(),
                    ChangeKind::PartialInsert(row) => first.insert(id, row.get("version")?.unwrap()).is_none(),
                    ChangeKind::Update(row) => updates.insert((id, row.version)),
                    ChangeKind::PartialUpdate(row) => updates.insert((id, row.get("version")?.unwrap())),
                    _ => deleted.insert(id),
                };
                assert!(is_new, "a double: {change:?}");
            }
        }
        assert_eq!(events, [ChangeKind::CopyStarted { gap: None }, ChangeKind::CopyFinished]);
        println!("judged {} new rows, {} updates and {} deletes", first.len(), updates.len(), deleted.len());
        for (id, mut version) in first {
            while updates.remove(&(id, version + 1)) {
                version += 1;
            }
            assert_eq!(table.get(&id).map(|row| row.version), (!deleted.remove(&id)).then_some(version), "row {id}");
        }
        assert!(updates.is_empty() && deleted.is_empty(), "changes after a gap: {updates:?}, {deleted:?}");
        Ok(())
    }
}

fn kill(number: u64, lineage: &mut Lineage, shop: &mut Shop, dice: &mut Dice) -> Result<()> {
    match number % 4 {
        0 | 1 => kill_at(lineage, shop, Point::new(dice.one_of::<&str>(&RECEIVER), 6 + dice.below(6) as u32), ""),
        2 => kill_at(lineage, shop, Point::new(dice.one_of::<&str>(&ENGINE), 2), ""),
        _ => {
            let mut process = lineage.start("")?;
            process.wait_ready(LIMIT)?;
            assert_eq!(process.ends_within(milliseconds(dice.below(500)))?, None, "{}", process.said());
            process.kill()
        }
    }
}

#[test]
fn after_kills_in_and_after_the_copy_the_state_equals_the_table() {
    let (shop, times_ms) = killed_while_written(false);
    let kills = times_ms.len() as u64;
    let changes = shop.batches::<Change<Order>>("changes").into_iter().flatten();
    let copied: BTreeSet<u64> =
        changes.filter(|change| matches!(change.kind, ChangeKind::Copied(_))).map(|change| change.time_ms).collect();
    let in_copy = times_ms.iter().filter(|time| (copied.first()..copied.last()).contains(&Some(time))).count() as u64;
    println!("{kills} kills, {in_copy} of them between the first and the last range of the copy");
    // On a slow machine, the small table of a short run is copied before the engine reaches its failpoints.
    assert!(in_copy >= if kills < 100 { 1 } else { kills / 3 });
}

#[test]
fn after_kills_two_tables_of_one_slot_agree_at_the_end_of_every_batch() {
    let (shop, _) = killed_while_written(true);
    let source = PostgresSource::tables(shop.connection(), ["twins", "orders"]);
    let running = several::open(shop.place.path(), source, Errors::default(), true).start().unwrap();
    let twins: Vec<Order> = serde_json::from_str(&shop.sql("SELECT json_agg(twins) FROM twins")).unwrap();
    until("the rewritten rows", || {
        let newest = BTreeMap::from_iter(shop.pairs().into_iter().map(|(order, twin)| (order.id, twin)));
        twins.iter().all(|twin| newest[&twin.id].as_ref() == Some(twin))
    });
    running.stop_gracefully().unwrap();
    let pairs = shop.pairs();
    assert!(pairs.len() >= shop.select().len());
    // A row that has moved can get a newer note, or none: see `PartialInsert`.
    for (order, twin) in pairs {
        assert_eq!(twin.map(|twin| (twin.id, twin.version)), Some((order.id, order.version)));
    }
}

/// Kills and judges a pipeline. Returns the times of the kills.
fn killed_while_written(has_twins: bool) -> (Shop, Vec<u64>) {
    let number = |name| env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let (kills, seed) =
        (number("MILLPOND_KILLS").unwrap_or(8), number("MILLPOND_SEED").unwrap_or_else(Dice::seed_of_now));
    println!("MILLPOND_SEED={seed}");
    let mut shop = Shop::with(&format!("{WRITER}; {}", if has_twins { several::TWINS } else { "" }));
    shop.sql(&format!("INSERT INTO orders SELECT new_id(), 0, new_note() FROM generate_series(1, {})", kills * 100));
    let (mut lineage, mut dice) = (lineage(&shop), Dice::new(seed));
    if has_twins {
        lineage.launch_mut().set_env("VICTIM_TWINS", "1");
    }
    let writers = [(); 2].map(|()| {
        let (server, database, seed) = (shop.server.clone(), shop.database.clone(), dice.below(1000));
        let mut psql = Command::new("psql");
        psql.args(["-Xq", &server.connection(&database), "-c", &format!("CALL write(0.{seed})")]);
        std::thread::spawn(move || psql.status().unwrap())
    });
    // While the slot is being created.
    kill_at(&mut lineage, &mut shop, Point::new("source-acknowledged", 1), "").unwrap();
    let mut times_ms = Vec::new();
    for number in 0..kills {
        if number == kills / 2 {
            lineage.launch_mut().set_env("VICTIM_RANGE_ROWS", "1000");
            let mut process = lineage.start("").unwrap();
            until("the end of the copy", || shop.has_output("CopyFinished"));
            process.kill().unwrap();
            if has_twins {
                // The next kills meet a second copy.
                shop.sql("ALTER TABLE twins ALTER note TYPE text USING 'rewritten'");
                lineage.launch_mut().set_env("VICTIM_RANGE_ROWS", "10");
            }
        }
        kill(number, &mut lineage, &mut shop, &mut dice).unwrap();
        times_ms.push(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64);
    }
    shop.sql("INSERT INTO stop DEFAULT VALUES");
    assert!(writers.into_iter().all(|writer| writer.join().unwrap().success()));
    shop.finish(lineage);
    (shop, times_ms)
}

#[test]
fn a_transaction_of_many_groups_is_in_one_batch_despite_kills_inside_it() {
    let mut shop = Shop::with("ALTER TABLE orders ADD padding text");
    shop.copied(PostgresSource::table(shop.connection(), "orders")).stop_gracefully().unwrap();
    shop.sql("INSERT INTO orders SELECT generate_series(1, 24), 0, '', repeat('x', 1000000)");
    let mut lineage = lineage(&shop);
    for point in RECEIVER {
        kill_at(&mut lineage, &mut shop, Point::new(point, 3), "").unwrap();
    }
    // Batches and a checkpoint pass while the rest cannot arrive.
    let running = shop.start(PostgresSource::table(format!("host={}", shop.place.path().display()), "orders"));
    shop.await_error("cannot connect");
    running.stop_gracefully().unwrap();
    assert_eq!(shop.changes(), ["started", "finished"]);
    shop.finish(lineage);
}

#[test]
fn a_pipeline_that_was_killed_before_it_had_its_slot_leaves_that_of_another_alone() {
    let mut shop = Shop::with("");
    kill_at(&mut lineage(&shop), &mut shop, Point::new("source-acknowledged", 1), "").unwrap();
    let source = PostgresSource::table(shop.connection(), "orders");
    let first = std::mem::replace(&mut shop.place, tempfile::tempdir().unwrap());
    let running = shop.copied(source.clone());
    let _second = std::mem::replace(&mut shop.place, first);
    crate::support::assert_says(&shop.refusal(source), "this pipeline has not created it");
    running.stop().unwrap();
}
