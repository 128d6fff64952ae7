//! Makes objects of classes with fields, and looks at them, without a function in Python. `millpond._codec` decides which classes qualify.

use pyo3::prelude::*;
use pyo3::types::{PyDict, PySet, PyString, PyTuple};
use pyo3::{PyTraverseError, PyVisit, ffi, intern};

use crate::convert::Object;

#[derive(Clone, Copy, PartialEq)]
enum Layout {
    Attributes,
    Tuple,
    /// That of pydantic.
    Model,
}

/// Makes an object of the values of all its fields. Like pickle, it calls no `__init__`.
#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Constructor {
    class: Py<PyAny>,
    /// The `__new__` of a built-in class.
    new: Py<PyAny>,
    fields: Vec<Py<PyString>>,
    layout: Layout,
}

fn interned(py: Python<'_>, names: &[String]) -> Vec<Py<PyString>> {
    names.iter().map(|name| PyString::intern(py, name).unbind()).collect()
}

/// Does what `object.__setattr__` does, so the object may be frozen.
#[inline]
fn set(object: &Object<'_>, name: &Bound<'_, PyString>, value: &Object<'_>) -> PyResult<()> {
    // SAFETY: the thread is attached, and the three references stay valid during the call, which takes none of them over.
    let status = unsafe { ffi::PyObject_GenericSetAttr(object.as_ptr(), name.as_ptr(), value.as_ptr()) };
    if status == 0 { Ok(()) } else { Err(PyErr::fetch(object.py())) }
}

impl Constructor {
    /// Takes the values in the order of the fields, and ignores further ones.
    pub(crate) fn make<'py>(&self, py: Python<'py>, values: &[Object<'py>]) -> PyResult<Object<'py>> {
        let (class, new) = (self.class.bind(py), self.new.bind(py));
        if self.layout == Layout::Tuple {
            return new.call1((class, PyTuple::new(py, &values[..self.fields.len().min(values.len())])?));
        }
        let (made, mut named) = (new.call1((class,))?, self.fields.iter().map(|name| name.bind(py)).zip(values));
        if self.layout == Layout::Attributes {
            named.try_for_each(|(name, value)| set(&made, name, value))?;
            return Ok(made);
        }
        let fields = PyDict::new(py);
        named.try_for_each(|(name, value)| fields.set_item(name, value))?;
        set(&made, intern!(py, "__dict__"), fields.as_any())?;
        set(&made, intern!(py, "__pydantic_fields_set__"), PySet::new(py, &self.fields)?.as_any())?;
        set(&made, intern!(py, "__pydantic_extra__"), py.None().bind(py))?;
        set(&made, intern!(py, "__pydantic_private__"), py.None().bind(py))?;
        Ok(made)
    }
}

#[pymethods]
impl Constructor {
    #[new]
    #[pyo3(signature = (of, new, fields, is_model = false))]
    fn new(of: Object<'_>, new: Py<PyAny>, fields: Vec<String>, is_model: bool) -> PyResult<Self> {
        let layout = match of.cast::<pyo3::types::PyType>()?.is_subclass_of::<PyTuple>()? {
            true => Layout::Tuple,
            false if is_model => Layout::Model,
            false => Layout::Attributes,
        };
        Ok(Constructor { fields: interned(of.py(), &fields), class: of.unbind(), new, layout })
    }

    #[pyo3(signature = (*values))]
    fn __call__<'py>(&self, values: &Bound<'py, PyTuple>) -> PyResult<Object<'py>> {
        self.make(values.py(), &Vec::from_iter(values))
    }

    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        visit.call(&self.class)
    }
}

/// Returns the details of an object whose attributes are all in its `__dict__`. Only one that has more than its fields goes to `find`.
#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Finder {
    fields: Vec<Py<PyString>>,
    is_model: bool,
    find: Py<PyAny>,
}

impl Finder {
    fn has_only_fields(&self, object: &Object<'_>) -> PyResult<bool> {
        let py = object.py();
        let attributes = object.getattr(intern!(py, "__dict__"))?.cast_into::<PyDict>()?;
        let has_fields = attributes.len() == self.fields.len()
            && attributes
                .iter()
                .zip(&self.fields)
                .all(|((name, _), field)| name.is(field) || name.eq(field).unwrap_or(false));
        if !has_fields || !self.is_model {
            return Ok(has_fields);
        }
        Ok(!object.getattr(intern!(py, "__pydantic_private__"))?.is_truthy()?
            && !object.getattr(intern!(py, "__pydantic_extra__"))?.is_truthy()?
            && object.getattr(intern!(py, "__pydantic_fields_set__"))?.len()? == self.fields.len())
    }
}

#[pymethods]
impl Finder {
    #[new]
    fn new(py: Python<'_>, fields: Vec<String>, is_model: bool, find: Py<PyAny>) -> Self {
        Finder { fields: interned(py, &fields), is_model, find }
    }

    pub(crate) fn __call__<'py>(&self, object: &Object<'py>) -> PyResult<Object<'py>> {
        let py = object.py();
        if self.has_only_fields(object)? { Ok(py.None().into_bound(py)) } else { self.find.bind(py).call1((object,)) }
    }

    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        visit.call(&self.find)
    }
}
