//! The text of a `datetime`, which most records have.

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyString;

use crate::convert::Object;

struct Known {
    class: Py<PyAny>,
    utc: Py<PyAny>,
    of_text: Py<PyAny>,
}

fn known(py: Python<'_>) -> PyResult<&Known> {
    static KNOWN: PyOnceLock<Known> = PyOnceLock::new();
    KNOWN.get_or_try_init(py, || {
        let module = py.import("datetime")?;
        let (class, utc) = (module.getattr("datetime")?, module.getattr("timezone")?.getattr("utc")?);
        Ok(Known { of_text: class.getattr("fromisoformat")?.unbind(), class: class.unbind(), utc: utc.unbind() })
    })
}

/// Returns what `isoformat` does, in a third of its time, if the object is a `datetime` in UTC or without a zone.
pub(crate) fn text<'t>(object: &Object<'_>, text: &'t mut [u8; 32]) -> PyResult<Option<&'t str>> {
    let (py, known) = (object.py(), known(object.py())?);
    if !object.get_type().is(&known.class) {
        return Ok(None);
    }
    let zone = object.getattr(intern!(py, "tzinfo"))?;
    if !zone.is_none() && !zone.is(&known.utc) {
        return Ok(None);
    }
    *text = *b"0000-00-00T00:00:00.000000+00:00";
    let parts = [
        (intern!(py, "year"), 0..4),
        (intern!(py, "month"), 5..7),
        (intern!(py, "day"), 8..10),
        (intern!(py, "hour"), 11..13),
        (intern!(py, "minute"), 14..16),
        (intern!(py, "second"), 17..19),
        (intern!(py, "microsecond"), 20..26),
    ];
    for (name, digits) in parts {
        let mut number: u32 = object.getattr(name)?.extract()?;
        for digit in text[digits].iter_mut().rev() {
            (*digit, number) = (b'0' + (number % 10) as u8, number / 10);
        }
    }
    let end = if &text[20..26] == b"000000" { 19 } else { 26 };
    text.copy_within(26.., end);
    Ok(str::from_utf8(&text[..if zone.is_none() { end } else { end + 6 }]).ok())
}

/// Reads ISO 8601, which the name of a zone may follow in brackets.
#[pyfunction]
pub(crate) fn datetime_of<'py>(text: &Bound<'py, PyString>) -> PyResult<Object<'py>> {
    let (py, plain) = (text.py(), text.to_str()?);
    if plain.contains('[') {
        return py.import("millpond._codec")?.call_method1("in_named_zone", (text,));
    }
    known(py)?.of_text.bind(py).call1((text,))
}
