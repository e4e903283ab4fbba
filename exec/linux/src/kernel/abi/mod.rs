//! The structures that system calls exchange with a process, as x86-64 Linux lays them out.
//!
//! The types of `libc` have implicit padding, unions and pointers, so safe code cannot convert them
//! to bytes. The types here can be converted, and the compiler compares their layouts with `libc`.

/// Defines structures without implicit padding. `struct Ours = theirs` asserts that the two types
/// have the same size, and `field: Type = their_field` that the two fields have the same offset and
/// size. A structure that `libc` lacks is compared with a byte array of the kernel's size.
macro_rules! structures {
    ($(
        $(#[$attribute:meta])*
        struct $name:ident = $theirs:ty {
            $($(#[$doc:meta])* $field:ident: $type:ty $(= $their_field:ident)?,)*
        }
    )*) => {$(
        #[derive(Clone, Copy, bytemuck::Pod, bytemuck::Zeroable)]
        #[repr(C)]
        $(#[$attribute])*
        pub struct $name {
            $($(#[$doc])* pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> $name {
                bytemuck::Zeroable::zeroed()
            }
        }

        const _: () = {
            assert!(size_of::<$name>() == size_of::<$theirs>());
            $($(
                let offset = std::mem::offset_of!($theirs, $their_field);
                assert!(std::mem::offset_of!($name, $field) == offset);
                assert!(size_of::<$type>() == super::size_of_field(|it: $theirs| it.$their_field));
            )?)*
        };
    )*};
}

mod files;
mod network;
mod process;
mod time;

pub use files::*;
pub use network::*;
pub use process::*;
pub use time::*;

use bytemuck::Pod;

const fn size_of_field<S, F>(_select: fn(S) -> F) -> usize {
    size_of::<F>()
}

pub fn encode<T: Pod>(value: T) -> Vec<u8> {
    bytemuck::bytes_of(&value).to_vec()
}

/// Decodes the beginning of `bytes`. Returns `None` if they are too short.
pub fn decode<T: Pod>(bytes: &[u8]) -> Option<T> {
    bytes
        .get(..size_of::<T>())
        .map(bytemuck::pod_read_unaligned)
}

/// Like [`decode`], but missing bytes are zero.
pub fn decode_padded<T: Pod>(bytes: &[u8]) -> T {
    let mut value = T::zeroed();
    let len = bytes.len().min(size_of::<T>());
    bytemuck::bytes_of_mut(&mut value)[..len].copy_from_slice(&bytes[..len]);
    value
}

/// Decodes an array, and ignores an incomplete last element.
pub fn decode_array<T: Pod>(bytes: &[u8]) -> impl Iterator<Item = T> {
    bytes
        .chunks_exact(size_of::<T>())
        .map(bytemuck::pod_read_unaligned)
}
