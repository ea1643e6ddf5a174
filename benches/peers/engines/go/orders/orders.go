// Package orders is the service of ../../orders in Go, with protobuf.
package orders

//go:generate protoc --go_out=. --go_opt=paths=source_relative orders.proto

import (
	"strings"
	"sync/atomic"

	"google.golang.org/protobuf/proto"
)

const ordersMax = 1000

var nextID atomic.Uint64

// Place returns a command that places a new order, with an address of this length.
func Place(addressBytes int) *Command {
	id := nextID.Add(1) - 1
	lines := make([]*Line, 5)
	for i := range lines {
		number := uint64(i)
		lines[i] = &Line{ProductId: id*7 + number, Quantity: uint32(1 + number), PriceCents: 1999 + number}
	}
	lines[2].DiscountPercent = proto.Uint32(10)
	return &Command{Kind: &Command_Place{&Order{
		OrderId:         id,
		CustomerId:      id * 31 % 100_000,
		CreatedAtMs:     1_800_000_000_000 + id,
		Currency:        "EUR",
		ShippingAddress: strings.Repeat("x", addressBytes),
		IsGift:          id%9 == 0,
		Lines:           lines,
	}}}
}

// Shop is the state. It counts the bytes of the addresses of all orders that were placed.
type Shop struct {
	orders       map[uint64]*Order
	addressBytes *atomic.Uint64
}

// NewShop returns a shop without orders.
func NewShop(addressBytes *atomic.Uint64) *Shop { return &Shop{map[uint64]*Order{}, addressBytes} }

// Run applies a command, and returns the order that it has stored or removed.
func (s *Shop) Run(command *Command) *Order {
	order := command.GetPlace()
	if order == nil {
		slot := command.GetCancelOrderId() % ordersMax
		order = s.orders[slot]
		delete(s.orders, slot)
		return order
	}
	var total uint64
	for _, line := range order.Lines {
		total += line.PriceCents
	}
	order.ConfirmedTotalCents = &total
	s.addressBytes.Add(uint64(len(order.ShippingAddress)))
	s.orders[order.OrderId%ordersMax] = order
	return order
}
