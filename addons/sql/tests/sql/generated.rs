//! Generated queries over one batch, against DuckDB. `MILLPOND_BATCH_QUERIES` sets their number.

use chrono::{DateTime, Utc};
use millpond::BatchContext;
use millpond_chaos::query_files;
use millpond_sql::Sql;
use rust_decimal::Decimal;

type Row = (Option<i64>, Option<i64>, Option<Decimal>, Option<DateTime<Utc>>);

/// A capital letter stands for one of its forms, which are separated by `;`. The deepest level has only the first three.
const GRAMMAR: [(char, &str); 7] = [
    ('I', "a;b;1;(I - I);coalesce(I, 0);nullif(I, I);case when C then I else I end;(I * 0);(I % 1)"),
    ('D', "p;(p * 1.19);(p + 0.1);(D * I);(D - D);round(D, 1);coalesce(D, 0.3);case when C then D else 2.5 end"),
    (
        'T',
        "s;timestamptz '2026-03-01 08:00:00Z';date_trunc('day', s);(T + interval '1 hour');coalesce(T, '9999-01-01')",
    ),
    (
        'C',
        "a = b;p > 2.5;b is null;I <= I;D = D;D < D;T >= T;(C and C);(C or C);(not C);((C) is null);I in (0, 2);I not in (1, null);\
           (a <> 0 and b % a = 0);(b = 0 or D / b > 1.001);I between I and I",
    ),
    (
        'W',
        "C;C;C;(W or W);(W and C);(not W);a in (select I from t where C);b not in (select I from t where C);\
           p not in (select D from t where C);a not in (select u.b from t u where u.p = t.p)",
    ),
    ('S', "except all;intersect all;except;intersect;union"),
    (
        'Q',
        "select D as v from t where W;select I as v from t where W;select cast(C as int) as v from t;\
           select I as v from t where C S select I as v from t where C;select D as v from t S select D as v from t where C;\
           select sum(D) filter (where C) as v from t group by a;select max(I) as v from t group by p order by 1 desc nulls first limit 3;\
           select count(distinct D) as v from t where W;\
           select k as v from (select I as k from t where C) l full join (select I as k from t where C) r using (k);\
           select k as v from t left join (select I as k from t) r on a = k and C where C",
    ),
];

struct Generator(u64);

impl Generator {
    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        choices[(self.0 >> 33) as usize % choices.len()]
    }

    fn expand(&mut self, form: &str, levels: i32) -> String {
        let expand = |letter: char| {
            let Some((_, forms)) = GRAMMAR.iter().find(|(name, _)| *name == letter) else { return letter.to_string() };
            let form = self.pick(&Vec::from_iter(forms.split(';').take(if levels > 0 { usize::MAX } else { 3 })));
            self.expand(form, levels - 1)
        };
        form.chars().map(expand).collect()
    }
}

#[test]
fn generated_queries_on_a_batch_have_the_results_of_duckdb() {
    const PER_TABLE: u64 = 50;
    let count: u64 = std::env::var("MILLPOND_BATCH_QUERIES").map_or(50, |count| count.parse().unwrap());
    let mut wrong = Vec::new();
    for mut generator in (0..count.div_ceil(PER_TABLE)).map(Generator) {
        let (integers, prices) = (["", "0", "1", "2"], ["", "2.5", "2.50", "-0.15", "100.00"]);
        let times = ["", "2026-03-01T08:00:00Z", "2026-03-01T08:00:00.500Z", "9999-12-30T00:00:00Z"];
        let rows =
            [(); 12].map(|()| [&integers[..], &integers, &prices, &times].map(|choices| generator.pick(choices)));
        let queries = Vec::from_iter(
            (0..PER_TABLE)
                .map(|_| format!("select cast(v as decimal(30, 8)) as v from ({})", generator.expand("Q", 4))),
        );

        let values = rows.map(|row| format!("('{}')", row.join("', '")).replace("''", "null")).join(", ");
        // DuckDB does not always respect a guard.
        let mut script = format!(
            "set timezone = 'UTC'; set error_on_division_by_zero = false;
             create table t(a int, b int, p decimal(5, 2), s timestamptz); insert into t values {values};
             create table results(line text);"
        );
        for sql in &queries {
            script += &format!(
                "insert into results select concat('=', string_agg(coalesce(v::text, '-'), ' ' order by v nulls first)) from ({sql});"
            );
        }
        let expected = query_files(&(script + "from results")).unwrap();
        assert_eq!(expected.lines().count(), queries.len());

        let records: [Row; 12] =
            rows.map(|[a, b, p, s]| (a.parse().ok(), b.parse().ok(), p.parse().ok(), s.parse().ok()));
        let rdd = BatchContext::builder().task_attempts(1).open().unwrap().parallelize(records, 1);
        for (sql, line) in queries.iter().zip(expected.lines()) {
            let expected = Vec::from_iter(line[1..].split_whitespace().map(|value| value.parse::<Decimal>().ok()));
            let whole = format!("with t(a, b, p, s) as (select * from batch) {sql} order by v nulls first");
            match rdd.clone().sql::<Option<Decimal>>(&whole).and_then(|rows| rows.collect()) {
                Ok(found) if found == expected => {}
                found => wrong
                    .push(format!("{sql}\n  is {:?}\n  not {expected:?}", found.map_err(|error| error.to_string()))),
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
