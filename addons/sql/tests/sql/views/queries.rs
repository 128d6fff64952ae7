//! Generates queries that must be accepted, and that have only one right result.

use millpond_chaos::Dice;

use Type::{Bool, Decimal, Float, Integer, Text, Time};

/// The two texts differ only in their windows, which DuckDB lacks.
#[derive(Clone)]
pub(super) struct Query {
    pub ours: String,
    pub theirs: String,
}

/// Only a query on batches can have `except all` and `intersect all`.
pub(super) fn for_views(dice: &mut Dice) -> impl Iterator<Item = Query> {
    std::iter::repeat_with(|| query(dice))
        .filter(|query| !query.ours.contains("except all") && !query.ours.contains("intersect all"))
}

/// Only a view can have windows.
pub(super) fn for_batches(dice: &mut Dice) -> impl Iterator<Item = Query> {
    std::iter::repeat_with(|| query(dice)).filter(|query| query.ours == query.theirs)
}

fn query(dice: &mut Dice) -> Query {
    let mut writer = Writer { dice, aliases: 0, shared: None };
    let (types, depth) = (writer.types(), *writer.dice.one_of(&[0, 1, 1, 1, 2, 2, 3]));
    let mut text = String::new();
    if depth > 0 && writer.one_in(8) {
        let shared = writer.types();
        text = format!("with shared as ({}) ", writer.query(&shared, 0));
        writer.shared = Some(shared);
    }
    text += &writer.query(&types, depth);
    // A difference is written as `#ours#theirs#`.
    let without = |other| text.split('#').enumerate().filter(|(at, _)| at % 3 != other).map(|part| part.1).collect();
    Query { ours: without(2), theirs: without(1) }
}

#[derive(Clone, Copy, PartialEq)]
enum Type {
    Integer,
    Text,
    Decimal,
    Float,
    Time,
    Bool,
}

/// Each relation has an integer, so that any two can be joined.
type Column = (String, Type);

const ITEM: [(&str, Type); 6] =
    [("a", Integer), ("b", Integer), ("c", Text), ("d", Decimal), ("f", Float), ("ts", Time)];
const BOUNDS: [(&str, Type); 2] = [("window_start", Time), ("window_end", Time)];
const IS_CLOSED: &str = "window_end <= getvariable('watermark')";

fn named(alias: &str, columns: &[(&str, Type)]) -> Vec<Column> {
    columns.iter().map(|(name, of)| (format!("{alias}.{name}"), *of)).collect()
}

fn numbered(alias: &str, types: &[Type]) -> Vec<Column> {
    types.iter().enumerate().map(|(at, of)| (format!("{alias}.x{at}"), *of)).collect()
}

fn select_list(values: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(values.into_iter().enumerate().map(|(at, value)| format!("{value} as x{at}"))).join(", ")
}

struct Writer<'a> {
    dice: &'a mut Dice,
    aliases: u32,
    shared: Option<Vec<Type>>,
}

impl Writer<'_> {
    fn one_in(&mut self, cases: u64) -> bool {
        self.dice.below(cases) == 0
    }

    /// Chooses among texts with semicolons between them.
    fn pick(&mut self, choices: &'static str) -> &'static str {
        self.dice.one_of::<&str>(&Vec::from_iter(choices.split(';')))
    }

    fn alias(&mut self) -> String {
        self.aliases += 1;
        format!("r{}", self.aliases)
    }

    fn types(&mut self) -> Vec<Type> {
        let more = (0..self.dice.below(4))
            .map(|_| *self.dice.one_of(&[Integer, Integer, Text, Decimal, Float, Time, Time, Bool]));
        [Integer].into_iter().chain(more).collect()
    }

    fn constant(&mut self, of: Type) -> &'static str {
        self.pick(match of {
            Integer => "0;1;2",
            Text => "'x';'';'xy'",
            Decimal => "1.50;2.00;0.25",
            Float => "cast(0.5 as double);cast(0 as double)",
            Time => "timestamp '1970-01-01 00:01:41';timestamp '1970-01-01 00:01:44'",
            Bool => "true;false",
        })
    }

    fn column(&mut self, of: Type, scope: &[Column]) -> String {
        let fitting = Vec::from_iter(scope.iter().filter(|column| column.1 == of));
        match (fitting.is_empty(), of) {
            (false, _) => self.dice.one_of(&fitting).0.clone(),
            (true, Bool) => format!("({} > 0)", self.column(Integer, scope)),
            (true, _) => format!("(case when {} > 0 then {} end)", self.column(Integer, scope), self.constant(of)),
        }
    }

    fn value(&mut self, of: Type, scope: &[Column]) -> String {
        let (one, other, constant) = (self.column(of, scope), self.column(of, scope), self.constant(of));
        match (self.dice.below(20), of) {
            (0, _) => format!("coalesce({one}, {constant})"),
            (1, _) => format!("nullif({one}, {constant})"),
            (2, _) => format!("(case when {} then {one} else {constant} end)", self.condition(scope)),
            (3, Integer | Decimal | Float) => format!("({one} {} {other})", self.pick("+;-")),
            (4, Integer | Decimal | Float) => format!("({one} * -2)"),
            (5, Integer) => format!("({one} % 2)"),
            (3, Text) => format!("({one} || {other})"),
            (3, Time) => format!("({one} + interval '2 seconds')"),
            _ => one,
        }
    }

    fn condition(&mut self, scope: &[Column]) -> String {
        let of = self.dice.one_of(scope).1;
        let (one, constant) = (self.value(of, scope), self.constant(of));
        let compare = self.pick("=;<>;<;<=;>=;>=;is distinct from");
        match self.dice.below(10) {
            0 => format!("({one} is {}null)", self.pick(";not ")),
            1 | 2 => format!("({} {} {})", self.condition(scope), self.pick("or;or;and;or not"), self.condition(scope)),
            3 => format!("({one} {}in ({constant}, {}))", self.pick(";not "), self.constant(of)),
            4 | 5 => format!("({one} {compare} {})", self.column(of, scope)),
            _ => format!("({one} {compare} {constant})"),
        }
    }

    /// Returns an equality between two sides, and at times further conditions.
    fn tie(&mut self, left: &[Column], right: &[Column]) -> String {
        let of = self.dice.one_of(right).1;
        let equals = if self.one_in(8) { "is not distinct from" } else { "=" };
        let tie = format!("({} {equals} {})", self.value(of, left), self.column(of, right));
        match self.dice.below(8) {
            0 => format!("{tie} and {}", self.tie(right, left)),
            1 => format!("{tie} and {} <= {}", self.column(Integer, left), self.column(Integer, right)),
            2 | 3 => format!("{tie} and {}", self.condition(&[left, right].concat())),
            _ => tie,
        }
    }

    fn subquery(&mut self, outer: &[Column], depth: u64) -> String {
        let ((from, inner), not) = (self.relation(depth), self.pick(";not "));
        let of = self.dice.one_of(&inner).1;
        let (one, other) = (self.value(of, outer), self.value(of, &inner));
        match self.dice.below(6) {
            0 | 1 => format!("({not}exists (select 1 from {from} where {}))", self.tie(outer, &inner)),
            2 => format!("({one} {not}in (select {other} from {from} where {}))", self.tie(outer, &inner)),
            3 => format!("({one} {} (select {} from {from}))", self.pick("=;<;>="), self.aggregate(of, &inner)),
            _ => format!("({one} {not}in (select {other} from {from}{}))", self.filter(&inner, depth)),
        }
    }

    fn filter(&mut self, scope: &[Column], depth: u64) -> String {
        match self.dice.below(12) {
            0 | 1 if depth > 0 => format!(" where {}", self.subquery(scope, depth - 1)),
            2 if depth > 0 => {
                format!(" where {} {} {}", self.condition(scope), self.pick("and;or"), self.subquery(scope, 0))
            }
            3..6 => format!(" where {}", self.condition(scope)),
            _ => String::new(),
        }
    }

    fn aggregate(&mut self, of: Type, scope: &[Column]) -> String {
        let filter = if self.one_in(6) { format!(" filter (where {})", self.condition(scope)) } else { String::new() };
        let (distinct, any) = (self.pick(";;;distinct "), self.dice.one_of(scope).1);
        let (function, argument) = match (self.dice.below(5), of) {
            (0, Integer) => return format!("count(*){filter}"),
            (1, Integer) => ("count", any),
            (0 | 1, Float) => ("avg", *self.dice.one_of(&[Integer, Decimal, Float])),
            (0..4, Integer | Decimal | Float) => ("sum", of),
            (_, Bool) => (self.pick("bool_and;bool_or"), of),
            _ => (self.pick("min;max"), of),
        };
        let call = format!("{function}({distinct}{}){filter}", self.value(argument, scope));
        // Later steps must not depend on how a third is rounded.
        if function == "avg" { format!("floor(cast({call} as double) * 16 + 0.0037)") } else { call }
    }

    fn window(&mut self) -> (String, Vec<Column>) {
        let (alias, (slide, size)) = (self.alias(), *self.dice.one_of(&[(2, 2), (4, 4), (4, 4), (2, 4), (2, 5)]));
        let start =
            if slide == size { "tumble(e, ts".into() } else { format!("hop(e, ts, interval '{slide} seconds'") };
        let from = format!(
            "#{start}, interval '{size} seconds')#(select e.*, epoch_ms(n * 1000) as window_start, epoch_ms((n + {size}) * 1000) as \
             window_end from e, range(80, 240, {slide}) r(n) where ts >= window_start and ts < window_end and {IS_CLOSED})# {alias}"
        );
        (from, named(&alias, &[&ITEM[..], &BOUNDS].concat()))
    }

    fn sessions(&mut self) -> (String, Vec<Column>) {
        let (alias, scope, gap) =
            (self.alias(), named("e", &ITEM), self.pick("interval '1 second';interval '3 seconds'"));
        let (key, of) = self.dice.one_of(&scope).clone();
        let (total, filter) = (self.aggregate(Integer, &scope), self.filter(&scope, 0));
        let from = format!(
            "(select {total} as x0, {key} as x1, window_start as x2, window_end as x3 from #session(e, ts, {gap}) e{filter}#\
             (select *, min(ts) over (partition by {key}, n) as window_start, max(ts) over (partition by {key}, n) + {gap} as window_end \
             from (select *, count(*) filter (where is_first) over (partition by {key} order by ts) as n \
             from (select *, ts >= lag(ts) over (partition by {key} order by ts) + {gap} as is_first from e{filter}) e) e) e \
             where {IS_CLOSED}# group by {key}, window_start, window_end) {alias}"
        );
        (from, numbered(&alias, &[Integer, of, Time, Time]))
    }

    fn relation(&mut self, depth: u64) -> (String, Vec<Column>) {
        let (alias, input) = (self.alias(), self.pick("s;e;t;t;u;u"));
        if depth > 0 && self.one_in(2) {
            let types = self.types();
            return (format!("({}) {alias}", self.query(&types, depth - 1)), numbered(&alias, &types));
        }
        match (self.dice.below(24), &self.shared) {
            (0..4, _) => self.window(),
            (4, _) => self.sessions(),
            (5, _) => (
                format!("(select unnest(list) as x0, c as x1 from {input}) {alias}"),
                numbered(&alias, &[Integer, Text]),
            ),
            (6..20, Some(types)) => (format!("shared {alias}"), numbered(&alias, types)),
            _ if matches!(input, "s" | "e") => (format!("{input} {alias}"), named(&alias, &ITEM)),
            _ => (format!("{input} {alias}"), named(&alias, &[&ITEM[..], &[("key", Integer); 2]].concat())),
        }
    }

    /// Returns the rows of windows or their totals. The second column is a bound.
    fn per_window(&mut self) -> (String, Vec<Column>) {
        let ((from, scope), alias, bound) = (self.window(), self.alias(), self.pick("window_start;window_end"));
        let (key, filter) = (self.column(Integer, &scope), self.filter(&scope, 0));
        let (value, groups) = match self.one_in(2) {
            true => (self.value(Integer, &scope), String::new()),
            false => (self.aggregate(Integer, &scope), format!(" group by {key}, {bound}")),
        };
        let list = select_list([key, bound.into(), value]);
        (format!("(select {list} from {from}{filter}{groups}) {alias}"), numbered(&alias, &[Integer, Time, Integer]))
    }

    fn joins(&mut self, depth: u64) -> (String, Vec<Column>) {
        let by_window = self.one_in(7);
        let (mut from, mut scope) = if by_window { self.per_window() } else { self.relation(depth) };
        for _ in 0..depth.min(*self.dice.one_of(&[0, 0, 1, 1, 1, 2])) {
            let (other, columns) = if by_window { self.per_window() } else { self.relation(depth - 1) };
            from += &format!(" {} join {other} on {}", self.pick("inner;left;right;full"), self.tie(&scope, &columns));
            if by_window {
                from += &format!(" and {} = {}", self.column(Time, &scope), columns[1].0);
            }
            scope.extend(columns);
        }
        (from, scope)
    }

    fn groups(&mut self, types: &[Type], from: &str, scope: &[Column]) -> String {
        let (mut keys, mut values) = (Vec::new(), Vec::new());
        for of in types {
            let is_key = self.one_in(2);
            values.push(if is_key { self.value(*of, scope) } else { self.aggregate(*of, scope) });
            keys.extend(values.last().filter(|key| is_key && !keys.contains(*key)).cloned());
        }
        let hidden = self.dice.one_of(scope).0.clone();
        keys.extend((self.one_in(4) && !keys.contains(&hidden)).then_some(hidden));
        let by = if keys.is_empty() { "" } else { " group by " };
        let having = if self.one_in(5) {
            format!(" having {} {} 1", self.aggregate(Integer, scope), self.pick(">;<="))
        } else {
            String::new()
        };
        format!("select {} from {from}{by}{}{having}", select_list(values), keys.join(", "))
    }

    /// The order has all columns, so that only equal rows tie.
    fn top(&mut self, types: &[Type], depth: u64) -> String {
        let (alias, all) = (self.alias(), [types, &[*self.dice.one_of(&[Integer, Text, Time])]].concat());
        let (from, scope) = (format!("({}) {alias}", self.query(&all, depth)), numbered(&alias, &all));
        let mut order = Vec::from_iter(
            scope.iter().map(|(name, _)| format!("{name} {} nulls {}", self.pick("asc;desc"), self.pick("first;last"))),
        );
        order.rotate_left(self.dice.below(all.len() as u64) as usize);
        let (order, part) = (order.join(", "), &self.dice.one_of(&scope).0);
        let mut values = Vec::from_iter(scope[..types.len()].iter().map(|column| column.0.clone()));
        match self.dice.below(4) {
            0 => format!(
                "select {} from {from} order by {order} limit {}",
                select_list(values),
                self.pick("1;3;2 offset 1")
            ),
            1 => format!("select distinct on ({part}) {} from {from} order by {part}, {order}", select_list(values)),
            _ => {
                if self.one_in(2) {
                    values[0] = "place".into();
                }
                let ranked =
                    format!("select *, row_number() over (partition by {part} order by {order}) as place from {from}");
                let more = if self.one_in(4) { format!(" and {}", self.condition(&scope)) } else { String::new() };
                let limit = self.pick("= 1;<= 2;< 4;= 2;between 2 and 3");
                format!("select {} from ({ranked}) {alias} where place {limit}{more}", select_list(values))
            }
        }
    }

    /// The columns are called `x0`, `x1` and so on.
    fn query(&mut self, types: &[Type], depth: u64) -> String {
        match self.dice.below(6) {
            0 if depth > 0 => return self.top(types, depth - 1),
            1 if depth > 0 => {
                let operator = self.pick("union;union all;union all;intersect;except;intersect all;except all");
                return format!("({}) {operator} ({})", self.query(types, depth - 1), self.query(types, 0));
            }
            _ => {}
        }
        let (from, scope) = self.joins(depth);
        let from = from + &self.filter(&scope, depth);
        if self.dice.below(5) < 2 {
            return self.groups(types, &from, &scope);
        }
        let list = select_list(
            types
                .iter()
                .map(|of| if *of == Bool && depth > 0 { self.subquery(&scope, 0) } else { self.value(*of, &scope) }),
        );
        format!("select {}{list} from {from}", self.pick(";;;distinct "))
    }
}
