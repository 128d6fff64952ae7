//! `make soak`: one process of the service lives through a month. Its wall clock steps from hour to hour, and each day has an outage of
//! the partners, a full disk, a step back, a rush and a payment that panics.

mod figures;
mod world;

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use futures_util::future::try_join_all;
use millpond::prelude::*;
use millpond::{BoxError, ErrorKind};
use rust_decimal::Decimal;
use tokio::time::sleep;

use crate::partners::Partners;
use crate::pipeline::{Payment, Pipeline};
use world::World;

const DAYS: usize = 30;
const CARDS: usize = 100;
const HOURLY: usize = 50;
const RUSH: usize = 2000;
const PAYMENTS: usize = DAYS * (24 * HOURLY + RUSH);
const LIMIT: Duration = Duration::from_secs(120);

async fn start(directory: &Path, world: &Arc<World>, partners: &Partners) -> millpond::Result<Pipeline> {
    // With small segments, the log reaches its steady size in the first week.
    let builder = StreamingContext::builder("payments").clock(world.clone()).log_segment_bytes(1 << 20);
    Pipeline::start(builder.graceful_stop_timeout(LIMIT), directory, partners.clone()).await
}

async fn pay(pipeline: &Pipeline, id: String, card: String, amount: Decimal) -> millpond::Result<()> {
    pipeline.payments.ask(&id.clone(), Payment { id, card, amount }, LIMIT).await.map(drop)
}

/// Returns the least time in ms that copies of the running service take to recover.
async fn start_ms(home: &Path, world: &Arc<World>, partners: &Partners) -> Result<f64, BoxError> {
    let (copy, mut least) = (home.with_extension("copy"), Duration::MAX);

    for _ in 0..15 {
        fs::create_dir(&copy)?;
        let parts = ["payments.pond", "bookings/_millpond", "results/_millpond", "dead-letters/_millpond"];
        assert!(
            Command::new("cp").args(["-a", "--parents"]).args(parts).arg(&copy).current_dir(home).status()?.success()
        );
        let began = Instant::now();
        let started = start(&copy, world, partners).await?;
        started.balances.get_async("0").await?;
        least = least.min(began.elapsed());
        started.running.stop()?;
        fs::remove_dir_all(&copy)?;
    }

    Ok(least.as_secs_f64() * 1000.0)
}

/// Returns the records of a file sink.
fn output(directory: &Path) -> Result<Vec<serde_json::Value>, BoxError> {
    let parts = figures::files(directory)?.into_iter().filter(|path| !path.starts_with(directory.join("_millpond")));
    let text = parts.map(fs::read_to_string).collect::<Result<String, _>>()?;
    Ok(text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; `make soak` runs it"]
async fn after_a_month_of_troubles_all_is_charged_once_and_nothing_has_grown() -> Result<(), BoxError> {
    let (disk, world) = (PathBuf::from(std::env::var("SOAK_DISK")?), Arc::new(World::new(PAYMENTS + 1)));
    let (home, partners) = (disk.join("service"), world.partners().await?);
    let (pipeline, mut paid, mut days) = (start(&home, &world, &partners).await?, 0_usize, Vec::new());
    pay(&pipeline, PAYMENTS.to_string(), "overdrawn".into(), Decimal::MIN).await?;
    for hour in 0..24 * DAYS {
        world.hours.store(if hour % 24 == 9 { hour - 5 } else { hour }, Relaxed);
        world.is_away.store(hour % 24 == 3, Relaxed);
        // Clients repeat the last few.
        let ids = paid.saturating_sub(5)..paid + HOURLY + if hour % 24 == 12 { RUSH } else { 0 };
        paid = ids.end;
        let answers =
            try_join_all(ids.map(|id| pay(&pipeline, id.to_string(), (id % CARDS).to_string(), Decimal::ONE)));
        let outage = async {
            if world.is_away.load(Relaxed) {
                sleep(milliseconds(500)).await;
                world.is_away.store(false, Relaxed);
            }
        };
        tokio::join!(answers, outage).0?;
        match hour % 24 {
            6 => {
                let filled =
                    std::io::copy(&mut std::io::repeat(1).take(1 << 30), &mut fs::File::create(disk.join("others"))?);
                assert!(filled.is_err(), "the disk is not small");
                sleep(seconds(1)).await;
                assert_eq!(pipeline.balances.get_async("overdrawn").await?, Some(Decimal::MIN));
                fs::remove_file(disk.join("others"))?;
            }
            15 => {
                let answer = pay(&pipeline, format!("poison-{hour}"), "overdrawn".into(), Decimal::MIN).await;
                assert_eq!(answer.map_err(|error| error.kind()), Err(ErrorKind::Program));
            }
            _ => {}
        }
        pipeline.running.processed(LIMIT).await?;
        if hour % 24 == 23 {
            world.pause(true);
            sleep(seconds(1)).await;
            days.push(figures::measure(&home.join("payments.pond"), start_ms(&home, &world, &partners).await?)?);
            world.pause(false);
        }
    }
    for card in 0..CARDS {
        assert_eq!(pipeline.balances.get_async(&card.to_string()).await?, Some((PAYMENTS / CARDS).into()));
    }
    pipeline.running.stop_gracefully_async().await?;
    let results = output(&home.join("results"))?;
    assert!(results.iter().all(|result| result["status"] == "charged"), "a charge was repeated under another key");
    let mut ids = Vec::from_iter(results.iter().map(|result| result["id"].as_str()?.parse().ok()));
    ids.sort_unstable();
    assert!(ids.into_iter().eq((0..=PAYMENTS).map(Some)), "a result is lost or doubled");
    assert_eq!(output(&home.join("dead-letters"))?.len(), DAYS);
    figures::judge(&days, &disk.with_extension("svg"))
}
