//! The edition outside of a pipeline.

use millpond::BatchContext;
use millpond_sql::{Sql, Tables, ToRdd};

use crate::types::sales;

#[test]
fn the_edition_of_a_batch_context_holds_for_its_queries() {
    let sql = "select concat(cents / 1000) from batch limit 1";
    for (edition, expected) in [(1, "1.1000"), (2, "1")] {
        let batch = BatchContext::builder().edition(edition).open().unwrap();
        let sales = batch.parallelize(sales(), 1);
        let frame = Tables::new().data_set("batch", &sales).unwrap().dataframe(sql).unwrap();
        assert_eq!(frame.to_rdd::<String>(&batch).unwrap().collect().unwrap(), [expected]);
        assert_eq!(sales.sql::<String>(sql).unwrap().collect().unwrap(), [expected]);
    }
}
