//! Configures the process's memory use.

/// Asks the kernel for pages of 4 KiB from now on, regardless of the machine's default.
///
/// The allocator has a heap for each thread. With huge pages, each heap would grow by 2 MiB at a
/// time: an idle node of a federation would use 85 MiB instead of 49 MiB. Call this function before
/// the first thread starts. The allocator starts even earlier, so it is built not to request them.
pub fn use_small_pages() {
    // A kernel without huge pages returns an error, which is harmless.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// The size of a block that the allocator does not place together with others.
const PIECE: usize = 1024 * 1024;

/// Makes the allocator return memory to the kernel that has been free for a second.
///
/// The allocator checks for free memory only when it frees a large block, which rarely happens on
/// an idle node. After a million revocations, the unused copies of tables would therefore stay
/// allocated. The block is never written to, so it uses no memory itself.
pub fn release_free_memory() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(PIECE)));
}

#[cfg(test)]
mod tests {
    #[test]
    fn kernel_applies_the_huge_page_setting() {
        super::use_small_pages();
        assert_eq!(rustix::thread::transparent_huge_pages_are_disabled(), Ok(true));
    }
}
