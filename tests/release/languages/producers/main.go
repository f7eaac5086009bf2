package main

import (
	"context"
	"log"
	"os"
	"strings"

	"github.com/jackc/pgx/v4"
)

// Runs the scenario with page.go.
func main() {
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	traceparent := os.Getenv("TRACEPARENT")
	if err = Pay(ctx, conn, 42, "19.99", &traceparent); err != nil {
		log.Fatal(err)
	}
	if err = Pay(ctx, conn, 13, "19.99", nil); err == nil || !strings.Contains(err.Error(), "refused at COMMIT") {
		log.Fatal("order 13: ", err)
	}
	if err = Create(ctx, conn, []int64{1001, 1002, 1003}); err != nil {
		log.Fatal(err)
	}
}
