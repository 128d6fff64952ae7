//! Joins of records whose times are close to each other. No record has both a partner and none, as it can in older versions of Kafka
//! Streams.

use std::time::Duration;

use millpond::event::Side;

use super::Marks::{Bounds, Given};
use super::{Marks, Step, check, late, time};

/// Origin, marks, and how many ms a partner can be earlier and later.
type Case = (&'static str, Marks, (u64, u64), &'static [Step]);

/// Each `W` is Kafka's stream time, less the grace period.
const KAFKA: &[Case] = &[
    (
        "KStreamKStreamLeftJoinTest.testLeftJoinDuplicates",
        Given,
        (100, 100),
        &[
            ("0=A0@0 0=B0@0 W0s", ""),
            ("/ 1=a0@111 W101", "0=A0@0s 0=B0@0s"),
            ("/ 2=x@500 W490", ""),
            ("2=A2@1s 2=B2@1s W990", ""),
            ("/ 2=a2@1001 W991", "2=A2+a2@1001 2=B2+a2@1001"),
            ("/ 3=a3@315 W991", "!3@315"),
            // Both have had a partner.
            ("W5s", ""),
        ],
    ),
    (
        "KStreamKStreamLeftJoinTest.testLeftExpiredNonJoinedRecordsAreEmittedByTheLeftProcessor",
        Given,
        (100, 100),
        &[
            ("0=A0@1 1=A1@2 0=B0@3 W3", ""),
            ("/ 1=a1@3 W3", "1=A1+a1@3"),
            ("2=X@401 W401", "0=A0@1 0=B0@3"),
            ("/ 2=x@401 W401", "2=X+x@401"),
        ],
    ),
    (
        "KStreamKStreamLeftJoinTest.testLeftExpiredNonJoinedRecordsAreEmittedByTheRightProcessor",
        Given,
        (100, 100),
        &[
            ("0=A0@1 1=A1@2 0=B0@3 W3", ""),
            ("/ 1=a1@3 W3", "1=A1+a1@3"),
            ("/ 2=x@401 W401", "0=A0@1 0=B0@3"),
            ("2=X@402 W402", "2=X+x@402"),
        ],
    ),
    (
        "KStreamKStreamLeftJoinTest.testRightNonJoinedRecordsAreNeverEmittedByTheLeftProcessor",
        Given,
        (100, 100),
        &[
            ("/ 0=a0@1 1=a1@2 0=b0@3 W3", ""),
            ("1=A1@3 W3", "1=A1+a1@3"),
            ("2=X@401 W401", ""),
            ("/ 2=x@402 W402", "2=X+x@402"),
        ],
    ),
    (
        "KStreamKStreamLeftJoinTest.testOrdering",
        Given,
        (100, 100),
        &[("0=A0@0 W0s", ""), ("1=A1@100 W100", ""), ("/ 1=a1@110 W110", "0=A0@0s 1=A1+a1@110")],
    ),
    (
        "KStreamKStreamLeftJoinTest.testGracePeriod",
        Given,
        (100, 100),
        &[("0=A0@0 1=A1@0 W0s", ""), ("/ 0=a0@101 1=a1@101 2=a2@101 W91", ""), ("/ 0=x@1201 W1191", "0=A0@0s 1=A1@0s")],
    ),
    (
        "KStreamKStreamLeftJoinTest.shouldNotEmitLeftJoinResultForAsymmetricWindow",
        Given,
        (0, 100),
        &[("0=A0@0 1=A1@1 W1", ""), ("/ 0=a0@100 W100", "0=A0+a0@100"), ("/ 1=a1@102 W102", "1=A1@1")],
    ),
    (
        // The watermark stays behind: Kafka also joins records for which it has reported that they have no partner.
        "KStreamKStreamLeftJoinTest.testLeftJoinedRecordsWithZeroAfterAreEmitted",
        Given,
        (100, 0),
        &[
            ("0=A@1000 1=A@1001 2=A@1002 3=A@1003 W900", ""),
            ("/ 0=a@999 1=a@999 2=a@999 3=a@999", "0=A+a@1s 1=A+a@1001 2=A+a@1002 3=A+a@1003"),
            ("/ 0=b@1s 1=b@1s 2=b@1s 3=b@1s", "0=A+b@1s 1=A+b@1001 2=A+b@1002 3=A+b@1003"),
            ("/ 0=c@1001 1=c@1001 2=c@1001 3=c@1001", "1=A+c@1001 2=A+c@1002 3=A+c@1003"),
            ("/ 0=d@1002 1=d@1002 2=d@1002 3=d@1002", "2=A+d@1002 3=A+d@1003"),
            ("/ 0=e@1003 1=e@1003 2=e@1003 3=e@1003", "3=A+e@1003"),
            ("/ 0=f@1100 1=f@1100 2=f@1100 3=f@1100 W2s", ""),
        ],
    ),
    (
        "KStreamKStreamLeftJoinTest.testWindowing, upper bound",
        Given,
        (100, 100),
        &[
            ("/ 0=b@1000 1=b@1001 2=b@1002 3=b@1003 W800", ""),
            ("0=B@1100 1=B@1100 2=B@1100 3=B@1100", "0=B+b@1100 1=B+b@1100 2=B+b@1100 3=B+b@1100"),
            ("0=C@1101 1=C@1101 2=C@1101 3=C@1101", "1=C+b@1101 2=C+b@1101 3=C+b@1101"),
            ("0=D@1102 1=D@1102 2=D@1102 3=D@1102", "2=D+b@1102 3=D+b@1102"),
            ("0=E@1103 1=E@1103 2=E@1103 3=E@1103", "3=E+b@1103"),
            ("0=F@1104 1=F@1104 2=F@1104 3=F@1104", ""),
            ("W1205", "0=C@1101 0=D@1102 1=D@1102 0=E@1103 1=E@1103 2=E@1103 0=F@1104 1=F@1104 2=F@1104 3=F@1104"),
        ],
    ),
    (
        "KStreamKStreamLeftJoinTest.testWindowing, lower bound",
        Given,
        (100, 100),
        &[
            ("/ 0=b@1000 1=b@1001 2=b@1002 3=b@1003 W800", ""),
            ("0=G@899 1=G@899 2=G@899 3=G@899", ""),
            ("0=H@900 1=H@900 2=H@900 3=H@900", "0=H+b@1s"),
            ("0=I@901 1=I@901 2=I@901 3=I@901", "0=I+b@1s 1=I+b@1001"),
            ("0=J@902 1=J@902 2=J@902 3=J@902", "0=J+b@1s 1=J+b@1001 2=J+b@1002"),
            ("0=K@903 1=K@903 2=K@903 3=K@903", "0=K+b@1s 1=K+b@1001 2=K+b@1002 3=K+b@1003"),
            ("W1s", "0=G@899 1=G@899 2=G@899 3=G@899"),
            ("W1003", "1=H@900 2=H@900 3=H@900 2=I@901 3=I@901 3=J@902"),
        ],
    ),
    (
        // Of two records of a key, one can get a partner at the watermark.
        "after KStreamKStreamLeftJoinTest.testWindowing, with the watermark at the bounds",
        Given,
        (100, 100),
        &[("1=A@999 1=B@1s / 0=a@999 0=b@1s W1100", "1=A@999"), ("0=C@1100 / 1=c@1100", "0=C+b@1100 1=B+c@1100")],
    ),
];

const SPARK: &[Case] = &[
    (
        "StreamingOuterJoinSuite.left outer with watermark range condition",
        Bounds(10, 10),
        (5000, 5000),
        &[
            ("1=A@5s 3=B@5s", ""),
            ("/ 1=a@10s 2=b@5s", "1=A+a@10s"),
            ("/ 1=c@11s", ""),
            ("1=C@7s 1=D@30s", "1=C+a@10s 1=C+c@11s"),
            ("/ 0=d@30s", "3=B@5s"),
        ],
    ),
    (
        "StreamingOuterJoinSuite.SPARK-26187 self left outer join",
        Bounds(5, 5),
        (0, 5000),
        &[
            ("1=A@1s 2=A@2s 3=A@3s 4=A@4s 5=A@5s / 2=a@2s 4=a@4s x@5s", "2=A+a@2s 4=A+a@4s"),
            ("6=A@6s 7=A@7s 8=A@8s 9=A@9s 10=A@10s / 6=a@6s 8=a@8s 10=a@10s", "6=A+a@6s 8=A+a@8s 10=A+a@10s"),
            ("11=A@11s 12=A@12s 15=A@15s / 12=a@12s x@15s", "12=A+a@12s 1=A@1s 3=A@3s"),
        ],
    ),
    (
        "StreamingOuterJoinSuite.SPARK-32148 stream-stream join regression on Spark 3.0.0",
        Bounds(120, 240),
        (30_000, 30_000),
        &[("x=none@0 x=A@86400s x=B@90000s / x=a@86410s x=b@89999s x=c@93600s", "x=none@0s x=A+a@86410s x=B+b@90000s")],
    ),
    (
        // A key gets a record, and loses another one, in the same batch.
        "StreamingOuterJoinSuite.SPARK-38684",
        Bounds(0, 0),
        (30_000, 30_000),
        &[
            ("x=A@0 / x=a@60s", ""),
            ("x=B@3600s / x=b@3660s", "x=A@0s"),
            ("x=C@5400s", "x=B@3600s"),
            ("/ x=c@5410s", "x=C+c@5410s"),
            ("x=D@9000s / x=d@9000s", "x=D+d@9000s"),
        ],
    ),
    (
        // Spark's records at the watermark are late. Here they are not.
        "StreamingInnerJoinSuite.stream stream inner join with time range - with watermark - two side conditions",
        Bounds(20, 30),
        (5000, 10_000),
        &[
            ("1=A@20s", ""),
            ("/ 1=a@14s 1=b@15s 1=c@25s 1=d@26s 1=e@30s 1=f@31s", "1=A+b@20s 1=A+c@25s 1=A+d@26s 1=A+e@30s"),
            ("/ 1=g@60s", ""),
            ("1=B@49s 1=C@50s 1=D@65s 1=E@66s", "1=C+g@60s 1=D+g@65s"),
            ("1=F@29s 1=G@31s", "!1@29s 1=G+d@31s 1=G+e@31s 1=G+f@31s"),
            ("/ 1=h@80s", ""),
            ("/ 1=i@45s 1=j@50s", "!1@45s 1=B+j@50s 1=C+j@50s"),
        ],
    ),
];

#[test]
fn partners_are_found_as_in_kafka_streams_and_spark() {
    for (origin, marks, (before_ms, after_ms), steps) in KAFKA.iter().chain(SPARK) {
        let (before, after) = (Duration::from_millis(*before_ms), Duration::from_millis(*after_ms));
        check(origin, *marks, steps, |left, right| {
            let pairs = left.left_join_between("joined", right, before, after);
            let (pairs, too_late) = pairs.split_late::<(String, Side<String, String>)>();
            let pairs = pairs.map_with_time(|at_ms, (key, (left, right))| {
                let right = right.map(|right| format!("+{right}")).unwrap_or_default();
                format!("{key}={left}{right}@{}", time(at_ms))
            });
            (pairs, too_late.map(late))
        });
    }
}
