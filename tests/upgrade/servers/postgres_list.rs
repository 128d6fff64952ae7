//! The scenario `postgres` with a list of tables, whose records and position name their table.

use millpond::prelude::*;
use millpond_upgrade::{Child, Ending, Scenario};

use crate::postgres::{POSTGRES, sum_up};
use crate::program::Program;

#[test]
fn a_killed_pipeline_on_a_list_of_postgres_tables_continues() {
    Scenario { name: "postgres-list", program: &program, ..POSTGRES }.test_slow(Ending::Killed);
}

fn program(child: &Child) {
    let program = Program::of(child);
    let source = PostgresSource::tables(&program.servers[0], ["input"]).slot("millpond_postgres_input");
    program.run(|graph| sum_up(&program, graph.source("in", source.all_changes()).of_table("input", "input")));
}
