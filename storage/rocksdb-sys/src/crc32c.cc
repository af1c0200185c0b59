// Replaces RocksDB's util/crc32c.cc on x86-64. The original selects the hardware CRC-32C instruction at compile time. This version
// detects it at run time, so one binary runs on every x86-64 CPU.

#include <nmmintrin.h>

#include <cstring>

#include "util/crc32c.h"

#define Extend ExtendByTables
#include "util/crc32c.cc"
#undef Extend

namespace ROCKSDB_NAMESPACE::crc32c {

__attribute__((target("sse4.2"))) static uint32_t ExtendByInstruction(uint32_t crc, const char* bytes, size_t length) {
  uint64_t state = ~crc;
  for (uint64_t word; length >= sizeof word; bytes += sizeof word, length -= sizeof word) {
    std::memcpy(&word, bytes, sizeof word);
    state = _mm_crc32_u64(state, word);
  }
  for (; length > 0; ++bytes, --length) {
    state = _mm_crc32_u8(static_cast<uint32_t>(state), static_cast<uint8_t>(*bytes));
  }
  return ~static_cast<uint32_t>(state);
}

uint32_t Extend(uint32_t crc, const char* bytes, size_t length) {
  return __builtin_cpu_supports("sse4.2") ? ExtendByInstruction(crc, bytes, length) : ExtendByTables(crc, bytes, length);
}

}  // namespace ROCKSDB_NAMESPACE::crc32c
