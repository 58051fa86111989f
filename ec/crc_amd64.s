//go:build !noasm

#include "textflag.h"

// Each constant is x^n modulo the Castagnoli polynomial, bit-reflected. A pair with n = 8d+31 and
// 8d-33 moves 16 bytes forward by d = 128 or 32 bytes. The last four, with n = 8d-33, move a CRC
// forward by d = 2048, 1536, 1024 and 512 bytes.
DATA powers<>+0(SB)/8, $0x6992cea2 // n = 1055
DATA powers<>+8(SB)/8, $0x0d3b6092 // n = 991
DATA powers<>+16(SB)/8, $0x3da6d0cb // n = 287
DATA powers<>+24(SB)/8, $0xba4fc28e // n = 223
DATA powers<>+32(SB)/8, $0xa51b6135 // n = 16351
DATA powers<>+40(SB)/8, $0x9ef68d35 // n = 12255
DATA powers<>+48(SB)/8, $0x170076fa // n = 8159
DATA powers<>+56(SB)/8, $0xdd7e3b0c // n = 4063
GLOBL powers<>(SB), RODATA|NOPTR, $64

// FOLD moves acc forward by the distance of Y4, and adds next.
#define FOLD(next, acc) \
	VPCLMULQDQ $0x00, Y4, acc, Y5  \
	VPCLMULQDQ $0x11, Y4, acc, acc \
	VPXOR      next, Y5, Y5        \
	VPXOR      Y5, acc, acc

// STEP adds a word to each scalar stream, and prefetches a cache line of the next block.
#define STEP(i) \
	PREFETCHT0 (64*i)(DX)          \
	CRC32Q     (8*i)(DI), R8       \
	CRC32Q     (8*i+512)(DI), R9   \
	CRC32Q     (8*i+1024)(DI), R10 \
	CRC32Q     (8*i+1536)(DI), R11

// SHIFT adds the product of crc and a constant to X0.
#define SHIFT(crc, pair, half) \
	VMOVQ      crc, X1                          \
	VPCLMULQDQ $half, powers<>+pair(SB), X1, X1 \
	VPXOR      X1, X0, X0

// func updateBlockCLMUL(crc uint32, block *[4096]byte) uint32
TEXT ·updateBlockCLMUL(SB), NOSPLIT, $0-20
	MOVL crc+0(FP), AX
	MOVQ block+8(FP), SI
	LEAQ 2048(SI), DI
	LEAQ 4096(SI), DX
	XORL R8, R8
	XORL R9, R9
	XORL R10, R10
	XORL R11, R11

	NOTL           AX
	VMOVQ          AX, X0
	VPXOR          (SI), Y0, Y0
	VMOVDQU        32(SI), Y1
	VMOVDQU        64(SI), Y2
	VMOVDQU        96(SI), Y3
	VBROADCASTI128 powers<>+0(SB), Y4
	MOVL           $15, CX

loop:
	ADDQ $128, SI
	FOLD((SI), Y0)
	STEP(0)
	FOLD(32(SI), Y1)
	STEP(1)
	FOLD(64(SI), Y2)
	STEP(2)
	FOLD(96(SI), Y3)
	STEP(3)
	ADDQ $32, DI
	ADDQ $256, DX
	DECL CX
	JNZ  loop

	// Reduce the vectors to a CRC while the scalar streams end.
	VBROADCASTI128 powers<>+16(SB), Y4
	STEP(0)
	FOLD(Y1, Y0)
	STEP(1)
	FOLD(Y2, Y0)
	STEP(2)
	FOLD(Y3, Y0)
	STEP(3)
	VEXTRACTI128   $1, Y0, X1
	VMOVQ          X0, AX
	CRC32Q         AX, CX
	VPEXTRQ        $1, X0, AX
	CRC32Q         AX, CX
	VMOVQ          X1, AX
	CRC32Q         AX, CX
	VPEXTRQ        $1, X1, AX
	CRC32Q         AX, CX

	// Move each CRC to the end of the block, and add them.
	VPXOR  X0, X0, X0
	SHIFT(R8, 32, 0x10)
	SHIFT(R9, 48, 0x00)
	SHIFT(R10, 48, 0x10)
	SHIFT(CX, 32, 0x00)
	VMOVQ  X0, BX
	XORL   AX, AX
	CRC32Q BX, AX
	XORL   R11, AX
	NOTL   AX
	MOVL   AX, ret+16(FP)
	VZEROUPPER
	RET
