//! Asks the processor to load memory that is needed soon. Such loads overlap, whereas a loop that reads scattered values
//! waits for one after the other.

use std::any::Any;

/// How many steps ahead a loop prefetches. More would exceed the loads that a core can have under way.
pub(crate) const AHEAD: usize = 12;

const LINE_BYTES: usize = 64;
/// The hardware notices by itself that a larger value is read in order.
const LARGEST_BYTES: usize = 4 * LINE_BYTES;

/// Prefetches a value, or the beginning of a large one.
#[inline(always)]
pub(crate) fn prefetch<T: ?Sized>(value: &T) {
    prefetch_lines(std::ptr::from_ref(value).cast(), size_of_val(value).min(LARGEST_BYTES), align_of_val(value));
}

#[cfg_attr(not(debug_assertions), inline(always))]
fn prefetch_lines(start: *const u8, bytes: usize, alignment: usize) {
    let mut offset = 0;
    while offset < bytes {
        prefetch_line(start.wrapping_add(offset));
        offset += LINE_BYTES;
    }
    if bytes > alignment {
        // The value need not begin where a line does.
        prefetch_line(start.wrapping_add(bytes - 1));
    }
}

/// Asks the processor to load the bytes of a `String` or a `Vec<u8>`. For other types, it is [`prefetch_heap`].
///
/// The keys of a batch were allocated long before, by other threads. Call it for some hundred keys before they are read.
///
/// ```
/// let words = ["apple".to_owned(), "pear".to_owned()];
/// for word in &words {
///     millpond_state::prefetch_key(word);
/// }
/// assert_eq!(words.concat(), "applepear");
/// ```
#[inline(always)]
pub fn prefetch_key<K: Any>(key: &K) {
    let any: &dyn Any = key;
    if let Some(text) = any.downcast_ref::<String>() {
        prefetch(text.as_bytes());
    } else if let Some(bytes) = any.downcast_ref::<Vec<u8>>() {
        prefetch(bytes.as_slice());
    } else {
        prefetch_heap(key);
    }
}

/// Asks the processor to load what a value of any type has on the heap: the line at each of its first words that looks like an address.
/// A wrong guess costs a few cycles. Only x86-64 does this.
#[inline(always)]
pub fn prefetch_heap<T>(value: &T) {
    if const { std::mem::needs_drop::<T>() && align_of::<T>() >= align_of::<usize>() } {
        follow_words(value);
    }
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn follow_words<T>(value: &T) {
    let (words, mut offset) = (std::ptr::from_ref(value), 0);
    while offset + size_of::<usize>() <= size_of::<T>() && offset < LARGEST_BYTES {
        let word: usize;
        // SAFETY: The word lies inside of the borrowed value. It may be padding, which assembly may read although Rust may not, and it
        // is used only for a hint.
        unsafe {
            std::arch::asm!("mov {}, [{} + {}]", lateout(reg) word, in(reg) words, in(reg) offset, options(nostack, readonly, preserves_flags));
        }
        // Linux has the heap in the upper half of a process's addresses, and the allocator's header precedes the content.
        if word >> 46 == 1 {
            prefetch_line((word - 8) as *const u8);
            prefetch_line((word - 8 + LINE_BYTES) as *const u8);
        }
        offset += size_of::<usize>();
    }
}

#[cfg(not(target_arch = "x86_64"))]
fn follow_words<T>(_: &T) {}

#[inline(always)]
#[allow(unused_variables, reason = "other processors do without")]
fn prefetch_line(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: The instruction is a hint that changes no value and never faults. Every x86-64 processor has it.
    unsafe {
        std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(address.cast());
    }
    #[cfg(target_arch = "aarch64")]
    // SAFETY: As above.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, readonly, preserves_flags));
    }
}
