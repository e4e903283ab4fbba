# The image of all cases. compare.sh fills `root`.
FROM scratch
COPY root /
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN printf 'root:x:0:0::/:/bin/sh\ndb:x:70:70::/:/bin/sh\n' >/etc/passwd
CMD ["sleep", "1d"]
