//! Sketches: their bounds, their stored form, and their bytes in Python's `datasketches`.

use datasketches::tdigest::TDigestMut;
use millpond::extend::codec;
use millpond::prelude::*;
use millpond_ml::Random;
use millpond_ml::sketch::{Distinct, HeavyHitters, Quantiles, Sketch, SketchByKey};
use millpond_testkit::{KillTest, batches};

use crate::data;

type All = (Distinct, Quantiles, HeavyHitters);

fn empty() -> All {
    (Distinct::new(), Quantiles::new(), HeavyHitters::with_counters(64).unwrap())
}

/// Small numbers are frequent.
fn skewed(number: u64) -> usize {
    (1000.0 / (1.0 + 999.0 * Random::new(number).unit())) as usize
}

fn add((distinct, quantiles, hitters): &mut All, number: u64) {
    distinct.add(&number);
    quantiles.add(Random::new(number).unit());
    hitters.add(skewed(number).to_string());
}

fn sketch(numbers: impl Iterator<Item = u64>) -> All {
    let mut all = empty();
    numbers.for_each(|number| add(&mut all, number));
    all
}

fn bytes(all: &All) -> [Vec<u8>; 3] {
    [all.0.to_bytes(), all.1.to_bytes(), all.2.to_bytes()]
}

/// Returns the results of the same additions, without and with occasional writing and reading.
fn kept_and_rewritten<S: Clone>(empty: S, add: fn(&mut S, u64), rewrite: fn(S) -> S) -> [S; 2] {
    let [mut kept, mut rewritten] = [empty.clone(), empty];
    for number in 0..5000 {
        add(&mut kept, number);
        add(&mut rewritten, number);
        if number % 97 == 0 {
            rewritten = rewrite(rewritten);
        }
    }
    [kept, rewritten]
}

#[test]
fn ml1_a_sketch_that_was_written_and_read_continues_like_one_that_was_not() {
    let [kept, rewritten] = kept_and_rewritten(empty(), add, |all| {
        let mut bytes = Vec::new();
        codec::encode(&all, &mut bytes).unwrap();
        codec::decode(&bytes).unwrap()
    });
    assert_eq!(bytes(&kept), bytes(&rewritten));
    assert_eq!(bytes(&sketch(0..900).merge(kept)), bytes(&sketch(0..900).merge(rewritten)));
}

/// The negative control.
#[test]
fn ml1_the_bare_t_digest_changes_when_it_is_written() {
    let [mut kept, mut rewritten] = kept_and_rewritten(
        TDigestMut::default(),
        |digest, number| digest.update(Random::new(number).unit()),
        |mut digest| TDigestMut::deserialize(&digest.serialize()).unwrap(),
    );
    assert_ne!(kept.quantile(0.5).unwrap(), rewritten.quantile(0.5).unwrap());
}

#[test]
fn merged_sketches_are_within_their_bounds_for_99_of_100_seeds() {
    let mut within = [0; 3];
    for seed in 0..100_u64 {
        let numbers = seed << 32..(seed << 32) + 2400;
        let parts = (0..3).map(|part| sketch(numbers.clone().skip(part).step_by(3)));
        let (distinct, quantiles, hitters) = parts.reduce(Sketch::merge).unwrap();
        within[0] += u32::from(distinct.bounds().contains(&2400) && distinct.estimate().abs_diff(2400) < 117);

        let values = Vec::from_iter(numbers.clone().map(|number| Random::new(number).unit()));
        let rank_of = |value| values.iter().filter(|other| **other < value).count() as f64 / 2400.0;
        let is_close = |rank: f64| (rank_of(quantiles.quantile(rank).unwrap()) - rank).abs() < 0.01;
        within[1] += u32::from([0.01, 0.25, 0.5, 0.99].into_iter().all(is_close) && quantiles.count() == 2400);

        let mut counts = [0; 1001];
        numbers.for_each(|number| counts[skewed(number)] += 1);
        let top = hitters.top(10);
        assert!(top[0].item == "1" && top[0].at_least < top[0].at_most, "{top:?}");
        within[2] += u32::from(top.iter().all(|one| {
            let count = counts[one.item.parse::<usize>().unwrap()];
            (one.at_least..=one.at_most).contains(&count) && one.at_most - one.at_least <= 2400 * 7 / 128
        }));
    }
    println!("within bounds: {within:?}");
    assert!(within.iter().all(|seeds| *seeds >= 99));
}

#[test]
fn ml12_the_reference_hashes_strings_and_integers_to_the_same_bytes() {
    let mut sketches = [Distinct::new(), Distinct::new()];
    ["", "é", "user"].into_iter().for_each(|text| sketches[0].add(text));
    sketches[0].add(&-1_i8);
    for number in 0..20_000_usize {
        sketches[1].add(&number);
        sketches[1].add(&format!("user-{number}"));
    }
    let printed = data::python_with(
        &["--sketches"],
        r#"
from datasketches import *
small, large = hll_sketch(12, HLL_8), hll_sketch(12, HLL_8)
for item in ["", "é", "user", -1]: small.update(item)
for number in range(20000): large.update(number); large.update(f"user-{number}")
print([list(sketch.serialize_compact()) for sketch in (small, large)])"#,
    );
    assert_eq!(serde_json::from_str::<[Vec<u8>; 2]>(&printed).unwrap(), sketches.map(|sketch| sketch.to_bytes()));
}

#[test]
fn sketches_of_the_shuttle_data_pass_to_the_reference_and_back() {
    let mut ours = empty();
    let (rows, file) = (&data::rows("river/datasets/shuttle.csv.gz")[1..], tempfile::NamedTempFile::new().unwrap());
    // The reference has a Python of its own, without the packages that have the data.
    std::fs::write(&file, serde_json::to_vec(rows).unwrap()).unwrap();
    for row in rows {
        ours.0.add(&row[..6].join(","));
        ours.1.add(row[0].parse().unwrap());
        ours.2.add(&row[8]);
    }
    // Python describes our sketches, and then its own.
    let printed = data::python_with(
        &["--sketches"],
        &format!(
            r#"
import json
from datasketches import *
own = hll_sketch(12, HLL_8), tdigest_double(200), frequent_strings_sketch(6)
for row in json.load(open({:?})):
    own[0].update(",".join(row[:6])); own[1].update(float(row[0])); own[2].update(row[8])
read = [type(sketch).deserialize(bytes(data)) for sketch, data in zip(own, {:?})]
def describe(distinct, quantiles, hitters):
    top = hitters.get_frequent_items(frequent_items_error_type.NO_FALSE_NEGATIVES)[:5]
    answers = round(distinct.get_estimate()), quantiles.get_rank(50.5), [(item, low, high) for item, _, low, high in top]
    return [list(data) for data in (distinct.serialize_compact(), quantiles.serialize(), hitters.serialize())], *answers
print(json.dumps([describe(*read), describe(*own)]))"#,
            file.path(),
            bytes(&ours)
        ),
    );
    type Described = ([Vec<u8>; 3], u64, f64, Vec<(String, u64, u64)>);
    let [of_ours, of_theirs]: [Described; 2] = serde_json::from_str(&printed).unwrap();
    let [distinct, quantiles, hitters] = &of_theirs.0;
    let theirs = (
        Distinct::from_bytes(distinct).unwrap(),
        Quantiles::from_bytes(quantiles).unwrap(),
        HeavyHitters::from_bytes(hitters).unwrap(),
    );
    assert!(of_ours.1 == of_theirs.1 && (of_ours.2 - of_theirs.2).abs() < 0.01, "{of_ours:?}\n{of_theirs:?}");
    for (all, (written, estimate, rank, top)) in [(ours, of_ours), (theirs, of_theirs)] {
        // Heavy hitters are written in the order of a hash table, which differs between the languages.
        assert_eq!(bytes(&all)[..2], written[..2]);
        assert_eq!((all.0.estimate(), all.1.count(), all.2.count()), (estimate, 49_097, 49_097));
        assert!((all.1.rank(50.5).unwrap() - rank).abs() < 1e-12, "{:?}, not {rank}", all.1.rank(50.5));
        assert_eq!(Vec::from_iter(all.2.top(5).into_iter().map(|one| (one.item, one.at_least, one.at_most))), top);
    }
}

#[test]
fn wrong_sizes_and_damaged_sketches_are_errors() {
    assert!(Distinct::with_precision(22).is_err() && Quantiles::with_compression(9).is_err());
    assert!(HeavyHitters::with_counters(100).is_err());
    let [distinct, quantiles, hitters] = bytes(&sketch(0..1000)).map(|bytes| bytes[..bytes.len() / 2].to_vec());
    assert!(Distinct::from_bytes(&distinct).is_err() && Quantiles::from_bytes(&quantiles).is_err());
    assert!(HeavyHitters::from_bytes(&hitters).is_err());
    let mut huge = sketch(0..9).2.to_bytes();
    // The highest byte of the count, and the lowest of the error, without which the items must add up to it.
    (huge[23], huge[24]) = (0xf0, 1);
    assert!(HeavyHitters::from_bytes(&huge).unwrap_err().to_string().contains("more than 2^48 items"));
    assert!(serde_json::from_str::<Quantiles>(r#"{"bytes":[1],"pending":[],"pending_bytes":0}"#).is_err());
    assert_eq!(
        [Quantiles::new().quantile(0.5), sketch(0..9).1.quantile(1.5), sketch(0..9).1.rank(f64::NAN)],
        [None; 3]
    );
}

#[test]
fn quantiles_of_extreme_values_stay_readable() {
    let mut quantiles = Quantiles::new();
    [f64::MAX, f64::MIN, 5e-324, -0.0, 0.1].into_iter().cycle().take(20_000).for_each(|value| quantiles.add(value));
    let merged = quantiles.clone().merge(quantiles);
    assert_eq!((merged.count(), merged.quantile(1.0)), (40_000, Some(f64::MAX)));
}

#[test]
fn long_items_do_not_pile_up_in_a_sketch() {
    let (mut urls, mut encoded) = (Distinct::new(), Vec::new());
    (0..200).for_each(|_| urls.add(&"u".repeat(2000)));
    codec::encode(&urls, &mut encoded).unwrap();
    assert!(encoded.len() < 4200 && urls.estimate() == 1, "{}", encoded.len());
}

#[test]
fn another_precision_changes_the_fingerprint() {
    let fingerprint = |precision| {
        batches([[1]]).run(move |numbers| {
            let (graph, mut empty) = (numbers.graph(), empty());
            empty.0 = Distinct::with_precision(precision).unwrap();
            let sketches = by_parity(numbers).sketch_by_key_and_window("w", seconds(1), seconds(1), empty, add);
            let parts = format!("{graph:?}");
            sketches.map(move |_| parts.clone())
        })
    };
    assert_eq!(fingerprint(12), fingerprint(12));
    assert_ne!(fingerprint(12), fingerprint(13));
}

fn by_parity(numbers: DStream<'_, u64>) -> DStream<'_, (u64, u64)> {
    numbers.map(|number| (number % 2, number))
}

fn described(sketches: DStream<'_, (u64, All)>) -> DStream<'_, String> {
    sketches.map(|(key, all)| format!("{key}: {} of {}; {:?}", all.0.estimate(), all.2.count(), bytes(&all)))
}

fn windows(numbers: DStream<'_, u64>) -> DStream<'_, String> {
    described(by_parity(numbers).sketch_by_key_and_window("windows", seconds(3), seconds(1), empty(), add))
}

#[test]
fn items_leave_a_sketch_with_their_batch() {
    let output = batches([vec![2, 4, 2], vec![4, 6]]).ticks(5).crash_after_each_batch().run(windows).into_vec();
    let counts = Vec::from_iter(output.iter().flatten().filter_map(|line| line.split(';').next()));
    assert_eq!(counts, ["0: 2 of 3", "0: 3 of 5", "0: 3 of 5", "0: 2 of 2"]);
}

#[test]
fn ml1_kills_change_no_bit_of_sketches_in_windows_and_state() {
    let test = KillTest::new("sketches::ml1_kills_change_no_bit_of_sketches_in_windows_and_state", |numbers, out| {
        windows(numbers.clone()).sink("windows-out", FileSink::text(out.join("windows")));
        let totals = by_parity(numbers).fold_state("totals", empty(), |mut all, number| {
            add(&mut all, number);
            all
        });
        described(totals).sink("totals-out", FileSink::text(out.join("totals")));
    });
    let output = test.batch_records(1000).run().unwrap();
    assert!(output["windows"].len() > 4 && output["totals"].len() > 4);
}
